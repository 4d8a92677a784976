"""Find the ways in which a service can announce a write that no standby has. No I/O."""

import re
from collections.abc import Iterator
from typing import Final

from consensus.state.queries.services.host_ties import uses_engine_socket
from orca.model.apps.data_paths import with_data_path
from orca.model.apps.redis_server import can_get_append_only_file, is_dragonfly, replies_from_memory
from orca.model.apps.tested_apps import known_app
from orca.model.apps.write_settings import MOSQUITTO, write_setting_of
from orca.model.failover.protection import GapKind, ProtectionGap
from orca.model.failover.unheld_calls import ALL_CALLS
from orca.model.ids import display_name
from orca.model.ingress.published_ports import can_relay, describe_ports, has_opted_out, loopback_hosts
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.connectivity import definition_of, is_isolated, network_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, PortSpec, RuntimeKind, ServiceSpec
from orca.model.volumes.storage import pinned_volumes

TURN_ON: Final = "remove `failover: false` from the service"
DEPLOY_AGAIN: Final = "deploy again"
OPT_IN: Final = "remove it from `ingress.unheld_ports`, and do not set `ingress.hold` to false"
_CALLEES_SHOWN: Final = 3
_DELAYED_COMMIT: Final = re.compile(r"synchronous[_-]commit=off|innodb[_-]flush[_-]log[_-]at[_-]trx[_-]commit=0")


def service_gaps(spec: ServiceSpec) -> Iterator[ProtectionGap]:
    """Yield the gaps of one service of a project that fails over."""
    if replicates_itself(spec):  # it acknowledges a write only once its own standby has it
        return
    yield from _network_gaps(spec)
    yield from _reply_gaps(spec)
    yield from _outgoing_gaps(spec)

    if uses_engine_socket(spec):
        yield ProtectionGap(
            kind=GapKind.DOCKER_SOCKET,
            problem=f"containers that {spec.name} starts through the Docker socket do not fail over",
            fix="declare them as services, and remove the socket's mount",
        )

    # A server that an earlier release deployed may lack the volume that its next deploy gives it.
    with_volume = with_data_path(spec)
    if pinned_volumes(with_volume):
        if not spec.fails_over:
            yield ProtectionGap(kind=GapKind.VOLUME, problem=f"{spec.name} has opted out of failover", fix=TURN_ON)
        elif fix := memory_fix(with_volume):
            problem = f"{spec.name} can acknowledge writes that are only in its memory"
            yield ProtectionGap(kind=GapKind.MEMORY, problem=problem, fix=fix)


def _network_gaps(spec: ServiceSpec) -> Iterator[ProtectionGap]:
    """Packets are held where they leave the bridge of one of the project's networks."""
    mode = network_of(spec).mode
    if mode == "host":
        yield ProtectionGap(
            kind=GapKind.HOST_NETWORK,
            problem=f"{spec.name} uses the host's network, where its output is not held",
            fix="replace `network_mode: host` with `ports`",
        )
    elif mode == "bridge":
        yield ProtectionGap(
            kind=GapKind.HOST_NETWORK,
            problem=f"{spec.name} uses Docker's default network, where its output is not held",
            fix="remove `network_mode: bridge`",
        )

    for network in spec.networks:
        driver = definition_of(spec, network).driver
        if driver in {"macvlan", "ipvlan"}:
            yield ProtectionGap(
                kind=GapKind.HOST_NETWORK,
                problem=f"output on the {driver} network {network} is not held",
                fix="let clients use a route or a published port, and leave that network",
            )


def _reply_gaps(spec: ServiceSpec) -> list[ProtectionGap]:
    gaps = [*_port_gaps(spec), *_route_gaps(spec)]
    if spec.fails_over and spec.ingress.rules.hold == ():
        problem = f"the replies of {spec.name} to other projects and to its host are not held"
        gaps.append(ProtectionGap(kind=GapKind.CALL, problem=problem, fix="do not set `ingress.hold` to false"))
    return gaps


def _outgoing_gaps(spec: ServiceSpec) -> Iterator[ProtectionGap]:
    callees = spec.ingress.unheld_calls
    if not callees or is_run(spec):  # a run has the setting of its service
        return

    if ALL_CALLS in callees:
        problem = f"the outgoing calls of {spec.name} are not held"
    else:
        more = f" and {len(callees) - _CALLEES_SHOWN} more" if len(callees) > _CALLEES_SHOWN else ""
        problem = f"the calls of {spec.name} to {', '.join(callees[:_CALLEES_SHOWN])}{more} are not held"
    yield ProtectionGap(kind=GapKind.OUTGOING, problem=problem, fix="remove `ingress.unheld_calls`")


def _port_gaps(spec: ServiceSpec) -> Iterator[ProtectionGap]:
    ports_by_fix: dict[str, list[int]] = {}
    for port in spec.ports:
        if port.host_port is None or is_isolated(spec):
            continue
        if fix := _opt_out_fix(spec, port.host_port) or _publishing_fix(spec, port):
            ports_by_fix.setdefault(fix, []).append(port.host_port)
    for relayed in (*spec.ingress.tcp, *spec.ingress.udp):
        if fix := _opt_out_fix(spec, relayed.listen):
            ports_by_fix.setdefault(fix, []).append(relayed.listen)

    for fix, numbers in ports_by_fix.items():
        problem = f"the output of {spec.name} on {describe_ports(numbers)} is not held"
        yield ProtectionGap(kind=GapKind.PORT, problem=problem, fix=fix)


def _opt_out_fix(spec: ServiceSpec, listen: int) -> str:
    if not spec.fails_over:
        return TURN_ON
    return OPT_IN if has_opted_out(spec, listen) else ""


def _publishing_fix(spec: ServiceSpec, port: PortSpec) -> str:
    """A container's packets are held at any port. A WebAssembly guest's port is held only if the ingress serves it."""
    if spec.runtime is RuntimeKind.DOCKER or spec.is_relayed(port):
        return ""
    if fix := relay_obstacle(spec, port):
        return fix
    condition = "once every node leaves the port free"
    if port.host_port is not None and loopback_hosts(spec, port.host_port):
        return f"{condition}, run `orca stop {display_name(spec.id)}` and deploy again"
    return f"deploy again {condition}"


def relay_obstacle(spec: ServiceSpec, port: PortSpec) -> str:
    """Return what to change in `spec` so that the ingress can serve a published TCP port; empty if it can."""
    if spec.is_global:
        return "use a route or `ingress.tcp`, because each replica of a global service publishes its own port"
    if not can_relay(spec, port):
        return f"it is bound to {port.host_ip}. If everyone may reach it, publish it without an address"
    return ""


def _route_gaps(spec: ServiceSpec) -> Iterator[ProtectionGap]:
    for route in spec.routes:
        rules = route.rules or spec.ingress.rules
        if route.redirect is None and not (spec.fails_over and rules.holds_every_write):
            yield ProtectionGap(
                kind=GapKind.ROUTE,
                problem=f"some responses of {spec.name} at {route.domain or '*'}{route.path} are not held",
                fix="remove `hold`" if spec.fails_over else TURN_ON,
            )


def memory_fix(spec: ServiceSpec) -> str:
    """Return how to make a well-known server write before it replies; empty if it does, or is not known."""
    if replies_from_memory(spec) and not spec.has_append_only_file:
        if can_get_append_only_file(spec):
            return DEPLOY_AGAIN
        return (
            "run `config set appendonly yes` in it, wait until that has written the file, and then start it with "
            "`--appendonly yes --appendfsync always`"
        )

    if is_dragonfly(spec):
        return "use Redis or Valkey, or mount a tmpfs instead of its volume if it is only a cache"

    if write_setting_of(spec) is MOSQUITTO and MOSQUITTO.can_apply(spec):
        if not spec.has_append_only_file:
            return DEPLOY_AGAIN
        return "it saves a message just after its reply, and no setting changes that, so send the last ones again"

    app = known_app(spec)
    if app is not None and app.loses == "memory":
        if not app.setting:
            return "use the makers' image with its own command, to which Orca applies the setting that it needs"
        return f"{app.setting}, which Orca cannot check"

    command = " ".join(spec.source.command or ()) if isinstance(spec.source, ContainerImage) else ""
    setting = _DELAYED_COMMIT.search(command)
    return "" if setting is None else f"remove `{setting[0]}` from its command"
