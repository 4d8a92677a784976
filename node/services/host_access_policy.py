"""Deny project-limited callers any spec that gives a replica access to its host. No I/O."""

from collections.abc import Iterator

from node.api.caller import Caller
from orca.errors import ForbiddenError
from orca.model.allowed_hosts import private_entries
from orca.model.ids import display_name
from orca.model.spec import ContainerImage, MountKind, ServiceSpec
from orca.specs.container_options import host_access
from orca.specs.network_options import network_access


def check_confined(caller: Caller, spec: ServiceSpec) -> None:
    """Raise ForbiddenError if `caller` is limited to projects and `spec` could reach others through the host."""
    if caller.projects and (wanted := ", ".join(_host_privileges(spec))):
        raise ForbiddenError(
            f"permission denied: {caller.actor} is limited to {', '.join(caller.projects)}, and "
            f"{display_name(spec.id)} requests host access ({wanted[:300]}); this requires an admin, or a "
            "deployer that is not limited to projects"
        )


def _host_privileges(spec: ServiceSpec) -> Iterator[str]:
    for mount in spec.mounts:
        if mount.kind is MountKind.BIND and mount.content is None:
            yield f"bind mount of {mount.source}"
        if mount.options is not None:
            yield from mount.options.host_access
    if isinstance(spec.source, ContainerImage):
        yield from host_access(spec.source)
    else:
        yield from (f"allowed host {entry}" for entry in private_entries(spec.source.allowed_hosts))
    yield from network_access(spec)
