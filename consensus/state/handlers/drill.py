"""Keep a drill, which is restored beside a cluster that may still run, from affecting anything outside itself.

Its first state lacks everything that acts on the outside (`node.app_data.backups.restored_state`), and `confine` keeps
that from coming back. No command ends a drill. Drills exist since schema 4.
"""

from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import ClaimBackup, ClaimOrder, Command, CreateWebhook, OrderNow, PutChannel, PutServices
from consensus.state.commands.backups import SetBackupRepository
from consensus.state.commands.public_address import PutFloatingIp, PutZone
from consensus.state.commands.updates import BeginUpdate
from consensus.state.handlers.results_and_validation import CommandRejected
from orca.model.ids import display_name
from orca.model.spec.connectivity import definition_of, network_of, with_network
from orca.model.spec.service import MountSpec, ServiceSpec, WasmModule

_REJECTED: Final[dict[type, str]] = {
    PutZone: "manages no DNS records",
    PutFloatingIp: "holds no floating IP",
    ClaimOrder: "orders no certificates",
    OrderNow: "orders no certificates",
    PutChannel: "sends no notifications",
    CreateWebhook: "has no webhooks",
    BeginUpdate: "rehearses no deploys",
    ClaimBackup: "makes no backups",
}


def confine(state: ClusterState, command: Command) -> Command:
    """Return `command` as this cluster applies it. Raises CommandRejected."""
    if not state.settings.is_drill:
        return command
    if (rule := _REJECTED.get(type(command))) is not None:
        raise CommandRejected("conflict", f"this cluster is a drill, which {rule}")
    if isinstance(command, SetBackupRepository) and command.settings is not None and command.settings.every_ms:
        raise CommandRejected("conflict", "this cluster is a drill, which makes no backups")
    if not isinstance(command, PutServices):
        return command
    for entry in command.entries:
        if reason := way_out(entry.spec):
            name = display_name(entry.spec.id)
            raise CommandRejected("conflict", f"this cluster is a drill, and cannot isolate {name}: {reason}")
    return replace(command, entries=tuple(replace(entry, spec=isolated(entry.spec)) for entry in command.entries))


def isolated(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` on internal networks only, or without allowed hosts. See `way_out` for what that leaves open."""
    if isinstance(spec.source, WasmModule):
        return replace(spec, source=replace(spec.source, allowed_hosts=()))
    internal = {name: replace(definition_of(spec, name), internal=True) for name in spec.networks}
    return with_network(spec, definitions=network_of(spec).definitions | internal)


def way_out(spec: ServiceSpec) -> str:
    """Return how a service could affect the outside although it is `isolated`; empty if it cannot."""
    if (mode := network_of(spec).mode) in {"host", "bridge"}:
        return f"it uses the network mode {mode}"
    for network in spec.networks:
        if (driver := definition_of(spec, network).driver) not in {"", "bridge"}:
            return f"its network {network} has the driver {driver}"
    return next((f"its mount {one.target} may be the original's storage" for one in spec.mounts if is_remote(one)), "")


def is_remote(mount: MountSpec) -> bool:
    """Return whether using `mount` may change storage that is not on its host. A plugin may detach it elsewhere."""
    options = mount.options
    if options is not None and options.driver not in {"", "local"}:
        return True
    is_device = options is not None and bool(options.driver_options) and not options.bound_path
    is_tmpfs = options is not None and options.driver_options.get("type") == "tmpfs"
    return not mount.read_only and (mount.shared or (is_device and not is_tmpfs))
