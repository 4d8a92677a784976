"""What a spec may not ask for when its author is limited to projects: whatever gives a copy its node. Pure."""

from collections.abc import Iterator
from typing import Final

from node.api.caller import Caller
from orca.errors import ForbiddenError
from orca.model.ids import display_name
from orca.model.spec import ContainerImage, MountKind, ServiceSpec

_USUAL_CAPABILITIES: Final = frozenset(
    {
        *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW"),
        *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    }
)
"""Docker gives these to every container; careful people drop all and add some of them again."""


def check_confined(caller: Caller, spec: ServiceSpec) -> None:
    """Raise ForbiddenError when `caller` is limited to projects, and `spec` would reach the node and so all others."""
    if caller.projects and (wanted := ", ".join(_powers(spec))):
        raise ForbiddenError(
            f"{caller.actor} is limited to {', '.join(caller.projects)}, and {display_name(spec.id)} asks for power "
            f"over its node ({wanted[:300]}); only an admin, or a deployer that is not limited to projects, may "
            "deploy that"
        )


def _powers(spec: ServiceSpec) -> Iterator[str]:
    for mount in spec.mounts:
        if mount.kind is MountKind.BIND and mount.content is None:
            yield f"a bind of {mount.source}"
    if isinstance(spec.source, ContainerImage):
        if spec.source.privileged:
            yield "privileged"
        for name in spec.source.cap_add:
            if name.upper().removeprefix("CAP_") not in _USUAL_CAPABILITIES:
                yield f"cap_add {name}"
