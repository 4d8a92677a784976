"""Services that belong on one host, because they use something of it or are reached at its address.

Such a service has a *home*: the node that received its first deploy, which is where Compose would have run it.
"""

import re
from ipaddress import ip_address
from typing import Final

import msgspec
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId, ServiceId
from orca.model.network.allowed_hosts import canonical_address
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.connectivity import joined_namespaces, network_of, options_of
from orca.model.spec.job_derivation import DEPLOY_JOB, SCHEDULED, is_run, run_stem
from orca.model.spec.service import ContainerImage, MountKind, ServiceSpec

_COMMON_DEVICE: Final = re.compile(r"/dev/(net(/tun)?|fuse|kmsg|log|null|zero|u?random|shm(/.*)?)")
_ENGINE_SOCKET: Final = re.compile(r".*/(docker|podman)\.sock")


class HostTie(msgspec.Struct, frozen=True):
    """The `reason` that a service belongs on one host. If it `is_strict`, it would fail or go wrong on another."""

    reason: str
    is_strict: bool = False


def has_explicit_placement(spec: ServiceSpec) -> bool:
    """Return whether the user has said where the service runs."""
    wanted = spec.placement
    beside = wanted.beside and set(wanted.beside).difference(joined_namespaces(spec).values())
    return any((wanted.node, wanted.labels, wanted.constraints, wanted.prefer, wanted.apart_from, beside))


def is_single(spec: ServiceSpec) -> bool:
    """Return whether the service has at most one replica."""
    return not spec.is_global and (spec.replicas if spec.scale is None else spec.scale.copies_max) <= 1


def uses_engine_socket(spec: ServiceSpec) -> bool:
    """Return whether the service talks to its host's container engine."""
    return options_of(spec).use_api_socket or any(map(_ENGINE_SOCKET.fullmatch, _bind_sources(spec)))


def host_tie(spec: ServiceSpec) -> HostTie | None:
    """Return what ties `spec` to a host, unless it has several replicas or explicit placement."""
    return _host_dependency(spec) if is_single(spec) and not has_explicit_placement(spec) else None


def _host_dependency(spec: ServiceSpec) -> HostTie | None:
    binds = _bind_sources(spec)
    devices = [one.partition(":")[0] for one in options_of(spec).devices]
    devices += [one for one in binds if one.startswith("/dev/") and not _COMMON_DEVICE.fullmatch(one)]
    hosts = spec.source.extra_hosts if isinstance(spec.source, ContainerImage) else ()
    strict = [
        *(f"uses the device {one}" for one in devices if not _COMMON_DEVICE.fullmatch(one)),
        *(f"listens on {one}" for one in _host_addresses(spec)),
        *(f"uses the socket {one}" for one in binds if one.endswith(".sock") and not _ENGINE_SOCKET.fullmatch(one)),
        *("connects to its host (host-gateway)" for one in hosts if one.endswith("host-gateway")),
    ]
    loose = [
        *(f"publishes port {one.host_port}" for one in spec.ports if one.host_port is not None),
        *(f"uses the device {one}" for one in devices),
        *(["uses the Docker socket"] if uses_engine_socket(spec) else []),
        *(["uses the host's network"] if network_of(spec).mode == "host" else []),
    ]
    return HostTie((strict or loose)[0], is_strict=bool(strict)) if strict or loose else None


def _bind_sources(spec: ServiceSpec) -> list[str]:
    return [one.source for one in spec.mounts if one.kind is MountKind.BIND and one.content is None]


def _host_addresses(spec: ServiceSpec) -> list[str]:
    """Return the addresses that `spec` publishes ports on and that only one host has."""
    found = []
    for port in (one for one in spec.ports if one.host_port is not None):
        try:
            address = canonical_address(ip_address(port.host_ip.strip("[]")))
        except ValueError:
            continue  # `apply` must accept any spec
        if not (address.is_loopback or address.is_unspecified):
            found.append(str(address))
    return found


def home_of(state: ClusterState, spec: ServiceSpec) -> NodeId | None:
    """Return the node that `spec` is tied to, if any. A run has the home of the service that it is derived from.

    A strict tie outlasts the removal of its node, until a deploy chooses another.
    """
    record = state.services.get(spec.id)
    if is_run(spec) and host_tie(spec):
        stem = run_stem(spec.labels.get(SCHEDULED) or spec.labels.get(DEPLOY_JOB) or spec.name.rpartition("-run-")[0])
        sources = (one for one in state.services.values() if one.spec.project == spec.project)
        record = next((one for one in sources if run_stem(one.spec.name) == stem), record)
    if record is None or record.home is None or (tie := host_tie(spec)) is None:
        return None
    return record.home if record.home in state.nodes or (tie.is_strict and record.home in state.revoked) else None


def choose_home(state: ClusterState, service: ServiceId, before: ServiceSpec | None, here: NodeId | None) -> bool:
    """Record the home of a service that node `here` has deployed over `before`; return whether that changed it."""
    record = state.services[service]
    home = None if has_explicit_placement(record.spec) or record.home not in state.nodes else record.home
    if state.schema >= SchemaChange.HOST_HOMES and host_tie(record.spec):
        was_tied = before is not None and _host_dependency(before) is not None
        running = _running_node(state, service) if was_tied else None
        home = _address_owner(state, record.spec) or home or running or here
    if home != record.home:
        state.services[service] = replace(record, home=home)
    return home != record.home


def settle_home(state: ClusterState, placement: Allocation) -> None:
    """Make the node of a service's first replica its home: the chosen one may have been full or cordoned."""
    record = state.services[placement.service]
    if record.home in {None, placement.node} or len(record.revisions) > 1 or record.rollout.base is not None:
        return
    is_first = len(state.allocation_table.of_service(record.id)) == 1
    if is_first and record.rollout.state is not RolloutState.COMPLETED:
        state.services[record.id] = replace(record, home=placement.node)


def _running_node(state: ClusterState, service: ServiceId) -> NodeId | None:
    placed = [one for one in state.allocations_of(service) if one.desired is DesiredStatus.RUNNING]
    return max(placed, key=lambda one: one.created_at_ms).node if placed else None


def _address_owner(state: ClusterState, spec: ServiceSpec) -> NodeId | None:
    wanted = _host_addresses(spec)
    owners = [one.id for one in state.nodes.values() if one.addresses.mesh.rpartition(":")[0].strip("[]") in wanted]
    return owners[0] if len(owners) == 1 else None
