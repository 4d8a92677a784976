"""Confine the spec of a service to its preview: it can change nothing that the source or the host has too.

`apply` accepts only specs that `confined` leaves as they are, so these rules are part of the state schema. A preview
can only be allowed more, and so every revision that it could return to is confined as well.
"""

import re
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from consensus.state.records.previews import PreviewRecord
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import ProjectName
from orca.model.previews import Allowance
from orca.model.spec.compose_labels import with_own_names
from orca.model.spec.connectivity import definition_of, network_of, options_of, with_network, with_options
from orca.model.spec.ingress import why_not_public
from orca.model.spec.job_derivation import is_run
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.network_options import NetworkAttachment, NetworkDefinition
from orca.model.spec.service import MountKind, MountSpec, PortSpec, RouteSpec, ServiceSpec, WasmModule
from orca.model.volumes.storage import is_system_path

_HISTORY: Final = FailoverSpec(standbys=0)
_LIVE_PATH: Final = re.compile(r"/|.*\.sock(et)?|/(dev|proc|sys|tmp/\.X11-unix|(var/)?run(?!/media/|/secrets/))(/.*)?")
"""These lead to running programs or to devices, even through a read-only mount."""


def confined(spec: ServiceSpec, preview: PreviewRecord, volume_names: Mapping[str, str] | None = None) -> ServiceSpec:
    """Return `spec` as it runs in `preview`. A bind becomes the volume that `volume_names` names for it, if any."""
    is_open = Allowance.OUTGOING in preview.allows
    mounts = (_own_mount(mount, preview, volume_names or {}) for mount in spec.mounts)
    spec = replace(
        _with_own_addresses(with_own_names(spec)),
        mounts=tuple(filter(None, mounts)),
        failover=None if preview.pool_node is None or is_run(spec) else _HISTORY,
        postgres=None,
        standby=None,
        updates=None,
        backup=spec.backup if Allowance.BACKUPS in preview.allows else None,
        preempts=False,
    )
    if isinstance(spec.source, WasmModule):
        return spec if is_open else replace(spec, source=replace(spec.source, allowed_hosts=()))
    spec = _without_host_access(replace(spec, source=replace(spec.source, privileged=False)), is_open=is_open)
    return _with_own_networks(spec, is_open=is_open)


def own_domain(project: ProjectName, domain: str | None) -> str:
    """Return the name at which a preview serves what its files route at `domain`. One that names the preview stays."""
    if domain is None or ":" in domain or domain.rpartition(".")[2].isdecimal():
        return f"{project}.localhost"
    if any(label == project or label.endswith(f"-{project}") for label in domain.split(".")[:-1]):
        return domain
    return f"*.{project}{domain[1:]}" if domain.startswith("*.") else f"{project}.{domain}"


def _with_own_addresses(spec: ServiceSpec) -> ServiceSpec:
    routes: dict[object, RouteSpec] = {}
    for route in spec.routes:
        renamed = replace(route, domain=own_domain(spec.project, route.domain))
        routes.setdefault(renamed.claim, renamed)
    ingress = replace(spec.ingress, tcp=(), udp=(), unheld_ports=())
    if tuple(routes.values()) != spec.routes:  # a certificate that was supplied is for the source's names
        is_public = not any(why_not_public(route.domain or "") for route in routes.values())
        ingress = replace(ingress, tls=None, acme=ingress.acme and is_public)
    ports = dict.fromkeys(PortSpec(port=port.port, protocol=port.protocol) for port in spec.ports)
    return replace(spec, routes=tuple(routes.values()), ingress=ingress, ports=tuple(ports))


def _own_mount(mount: MountSpec, preview: PreviewRecord, volume_names: Mapping[str, str]) -> MountSpec | None:
    if mount.kind is MountKind.TMPFS or mount.content is not None:
        return mount
    if mount.kind is MountKind.VOLUME:
        no_copy = mount.options is not None and mount.options.no_copy
        return replace(mount, shared=False, options=MountOptions(no_copy=no_copy).or_none())
    if (name := volume_names.get(mount.source)) is None:
        return _read_only_bind(mount) if preview.keeps_binds else None
    options = MountOptions(no_copy=True)  # as with a bind, the image's files stay hidden
    return MountSpec(
        target=mount.target, source=name, read_only=mount.read_only, is_data=mount.is_data, options=options
    )


def _read_only_bind(mount: MountSpec) -> MountSpec | None:
    """Return the bind by which a rehearsal reads the same files of the host; None if they are not just to be read."""
    # `/etc/localtime` is often mounted without `:ro`.
    if _LIVE_PATH.fullmatch(mount.source) or not (mount.read_only or is_system_path(mount.source)):
        return None

    # The files are not the preview's data, so it never creates, moves or deletes them. Nor does it relabel them.
    must_exist = mount.must_exist or mount.is_data
    return replace(mount, read_only=True, is_data=False, must_exist=must_exist, options=None)


def _without_host_access(spec: ServiceSpec, *, is_open: bool) -> ServiceSpec:
    options = options_of(spec)
    shared = {name: "" for name in ("pid", "ipc", "uts") if getattr(options, name) == "host"}
    spec = with_options(
        spec,
        **shared,
        devices=(),
        device_cgroup_rules=(),
        use_api_socket=False,
        mac_address="",
        post_start=tuple(replace(hook, privileged=False) for hook in options.post_start),
        pre_stop=tuple(replace(hook, privileged=False) for hook in options.pre_stop),
    )
    if is_open:
        return spec
    # The engine itself would connect to these servers.
    return with_options(spec, dns=(), log_driver="", log_options={} if options.log_driver else options.log_options)


def _with_own_networks(spec: ServiceSpec, *, is_open: bool) -> ServiceSpec:
    network = network_of(spec)
    if network.mode not in {"", "host", "bridge"}:
        return spec
    names = spec.networks or ("default",)
    return with_network(
        replace(spec, networks=names),
        mode="",
        definitions={
            name: NetworkDefinition(internal=not is_open or definition_of(spec, name).internal) for name in names
        },
        attachments={name: NetworkAttachment(aliases=one.aliases) for name, one in network.attachments.items()},
    )
