"""Choose the probes of an instance from its spec and its image. No I/O."""

from typing import Final

import msgspec

from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import is_timed_by_update, rehearsed_project, running_update
from consensus.state.records.services import ServiceRecord
from node.workloads.health.host_header import domains_of
from node.workloads.health.machine import PortWait, StartPeriod
from orca.model.services.views import RolloutState
from orca.model.spec.healthcheck import DOCKER_DEFAULTS, Healthcheck
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import ExecCheck, HttpCheck, ProbeSpec, Protocol, RuntimeKind, ServiceSpec, TcpCheck
from orca.model.updates.setting import DOWNTIME_S_MAX
from orca.model.volumes.storage import written_volumes

_INTERVAL_S_MIN: Final = 0.1
SIGN_WAIT_S: Final = 30.0
"""The wait for a sign of life that a working program may never give, such as opening a port that it only exposes."""


class ProbeSet(msgspec.Struct, frozen=True, kw_only=True):
    """The probes of one instance. Liveness waits up to `boot_s` for the first readiness."""

    startup: ProbeSpec | None = None
    readiness: ProbeSpec | None = None
    liveness: ProbeSpec | None = None
    boot_s: float = 0.0
    start_period: StartPeriod | None = None
    port_wait: PortWait | None = None
    domains: tuple[str, ...] = ()


def probes_of(spec: ServiceSpec, of_image: Healthcheck | None = None) -> ProbeSet:
    """Return the probes of `spec`. Its `healthcheck` applies unless it has a readiness probe."""
    probes = ProbeSet(
        startup=spec.startup,
        readiness=spec.readiness,
        liveness=spec.liveness,
        boot_s=spec.deploy.deadline_s,
        domains=domains_of(spec),
    )
    if spec.healthcheck is None or spec.readiness is not None:
        return probes
    check = spec.healthcheck.over(of_image or Healthcheck()).over(DOCKER_DEFAULTS)
    if not check.command:
        return probes
    probe = ProbeSpec(
        check=ExecCheck(command=check.command),
        interval_s=max(check.interval_s, _INTERVAL_S_MIN),
        timeout_s=check.timeout_s,
        failure_threshold=check.retries,
    )
    return msgspec.structs.replace(
        probes,
        readiness=probe,
        liveness=probe if check.restarts else spec.liveness,
        boot_s=max(probes.boot_s, check.start_period_s),
        start_period=StartPeriod(
            length_s=check.start_period_s, interval_s=max(check.start_interval_s, _INTERVAL_S_MIN)
        ),
    )


def on_new_volumes(probes: ProbeSet, state: ClusterState, spec: ServiceSpec) -> ProbeSet:
    """Give a Docker health check Docker's own timing while a rollout starts `spec` on a volume that is new to it.

    Images rely on that. Postgres first runs a temporary server, which passes `pg_isready`, and an early check of
    RabbitMQ creates a file that the server cannot read.
    """
    record = state.services.get(spec.id)
    if probes.start_period is None or record is None or record.rollout.state is RolloutState.COMPLETED:
        return probes
    if spec.project in state.project_copies:  # its volumes are copies
        return probes

    base = None if record.rollout.base is None else record.find(record.rollout.base)
    known = set() if base is None else {volume.id for volume in written_volumes(base.spec)}
    if all(volume.id in known for volume in written_volumes(spec)):
        return probes
    return msgspec.structs.replace(probes, start_period=msgspec.structs.replace(probes.start_period, is_patient=True))


def during_update(probes: ProbeSet, state: ClusterState, spec: ServiceSpec) -> ProbeSet:
    """Adapt the probes of a replica that an update starts, in production or in its rehearsal."""
    update = running_update(state, rehearsed_project(state, spec.project))
    if update is None:
        return probes
    if is_timed_by_update(state, spec.project):  # a liveness probe must not interrupt a migration
        probes = msgspec.structs.replace(probes, boot_s=max(probes.boot_s, DOWNTIME_S_MAX))
    if spec.project != update.preview:
        return probes

    # A rehearsal has no routes, but its app still accepts only the names of production.
    domains: list[str] = []
    present = [record.current for record in services_of(state, update.project)]
    for original in (*update.pending_revisions, *present):
        if original.spec.name == spec.name:
            domains += domains_of(original.spec)
    return msgspec.structs.replace(probes, domains=tuple(domains))


def with_port_wait(probes: ProbeSet, spec: ServiceSpec, record: ServiceRecord | None, age_s: float = 0.0) -> ProbeSet:
    """Keep traffic from a container of `spec` until it listens.

    `record` is its service, unless that was removed. `age_s` is how long the container has been running.
    """
    if spec.runtime is not RuntimeKind.DOCKER:
        return probes
    is_new = record is not None and record.spec == spec and record.rollout.state is not RolloutState.COMPLETED
    is_update = is_new and record is not None and record.base is not None
    port_wait, wait_s = None, min(SIGN_WAIT_S, spec.deploy.deadline_s / 2)
    if routed := routed_ports(spec):
        checks = [probe.check for probe in (probes.startup, probes.readiness) if probe is not None]
        probed = {check.port or spec.main_port for check in checks if isinstance(check, HttpCheck)}
        if not is_new:
            probed |= {check.port or spec.main_port for check in checks if isinstance(check, TcpCheck)}
        unprobed = tuple(port for port in routed if port not in probed)
        # Only a rollout needs every port: one broken route must not cost a deployed service its other routes.
        if unprobed and (is_new or unprobed == routed):
            port_wait = PortWait(ports=unprobed, needs_all=is_new, accept_wait_s=wait_s if is_new else 0.0)
            is_first = is_new and record is not None and record.rollout.base is None
            if not (is_update or is_first):  # its route may always have been wrong, while others use another port
                port_wait = msgspec.structs.replace(port_wait, patience_s=max(0.0, spec.deploy.deadline_s - age_s))
    elif is_update and spec.healthcheck is not None and probes.readiness is None:
        exposed = tuple(port.port for port in spec.ports if port.protocol is Protocol.TCP)
        if exposed and effective_order(spec) is UpdateOrder.START_FIRST:
            port_wait = PortWait(ports=exposed, needs_all=False, patience_s=wait_s, accept_wait_s=wait_s)
    return msgspec.structs.replace(probes, port_wait=port_wait)


def routed_ports(spec: ServiceSpec) -> tuple[int, ...]:
    """Return the TCP ports to which the ingress connects."""
    ports = [route.port or spec.main_port for route in spec.routes if route.redirect is None]
    ports += [relayed.port for relayed in spec.ingress.tcp]
    return tuple(port for port in dict.fromkeys(ports) if port is not None)


def needs_new_probes(before: ServiceSpec, after: ServiceSpec, *, is_ready: bool) -> bool:
    """Return whether a running replica must be probed differently now that its spec is `after`."""
    has_other_routes = (routed_ports(before), domains_of(before)) != (routed_ports(after), domains_of(after))
    return before.healthcheck != after.healthcheck or (has_other_routes and not is_ready)
