"""Find the services that a lost node takes down or degrades, directly or through their dependencies. No I/O."""

import math
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.data_controller import NodeLoss, WriteOutage
from consensus.scheduler.data_controllers import controller_of
from consensus.scheduler.placement.feasible import misplacement
from consensus.state.cluster import ClusterState
from consensus.state.host_ties import home_of, host_tie
from consensus.state.replicated_data.lookup import group_of_service, replicated_data
from consensus.state.volume_queries import data_nodes
from node.core.service_references import dependencies_of
from node.services.node_loss.data_loss import fallback_fix, protection_fix
from node.services.node_loss.recovery_time import detection_s, replacement_s
from node.services.node_loss.scenario import Replicas, Scenario
from node.services.node_loss.takeover import pool_outage
from orca.model.event import Severity
from orca.model.ids import ServiceId, display_name, service_id
from orca.model.image_pin import image_of, pin_of
from orca.model.node_loss_view import LossImpact, LossTopic
from orca.model.spec import DependencyCondition, ServiceSpec
from orca.model.storage import Volume, local_volumes, needs_exclusive_data
from orca.model.units import format_duration

_REDEPLOY: Final = "deploy it again while another node is up and has disk space, which makes a second copy"
Dependents = Mapping[ServiceId, list[ServiceSpec]]


def find_dependents(state: ClusterState) -> Dependents:
    """Return the running services that name each service in `depends_on`, their environment or their command."""
    projects: dict[str, list[ServiceSpec]] = {}
    for record in state.services.values():
        if (record.replicas or record.spec.is_global) and not (
            record.is_stopped or record.spec.is_job or record.results
        ):
            projects.setdefault(record.spec.project, []).append(record.spec)
    found: dict[ServiceId, list[ServiceSpec]] = {}
    for siblings in projects.values():
        for spec in siblings:
            needs = dict.fromkeys(dependencies_of(replace(spec, depends_on=()), siblings, (), ()), True)
            for one in spec.depends_on:
                is_needed = one.is_required and one.condition is not DependencyCondition.COMPLETED
                needs[service_id(spec.project, one.service)] = is_needed
            for service in filter(needs.get, needs):
                found.setdefault(service, []).append(spec)
    return found


def service_impacts(scenario: Scenario, dependents: Dependents) -> Iterator[LossImpact]:
    """Yield at most one outage for each service, and what else it loses: capacity, images and ports."""
    found: dict[ServiceId, LossImpact] = {}
    for record in scenario.state.services.values():
        spec, replicas = record.spec, scenario.replicas(record)
        yield from _lost_content(scenario, spec)
        if not scenario.keeps_quorum and (stopped := _without_quorum(spec, replicas, record.is_stopped)):
            found[record.id] = stopped
        elif (group := group_of_service(scenario.state, record.id)) is not None:
            controller = controller_of(scenario.state, record)
            if controller is not None and record.replicas and scenario.node in group.members:
                outage = controller.write_outage(_node_loss(scenario), spec)
                serving = _impact(spec, Severity.INFO, f"loses a standby and keeps serving: {outage.reason}")
                found[record.id] = _down(spec, *outage) if outage.seconds else serving
            if scenario.node == group.owner:
                yield from _lost_ports(scenario, spec, replicas)
        elif replicas.lost and spec.is_job:
            message = "is interrupted, and any new attempt starts from the beginning"
            yield _impact(spec, Severity.INFO, message)
        elif record.replicas and not spec.is_job and (pooled := _pool_impact(scenario, spec, replicas)):
            found[record.id] = pooled
            yield from _lost_ports(scenario, spec, replicas)
            if replicas.missing and not pooled.stays_down:
                found[record.id] = _down(spec, math.inf, "the node that takes over its volumes has no room for it")
                yield _lack_of_room(scenario, spec, replicas)
        elif replicas.lost:
            found[record.id] = _outage(scenario, spec, replicas)
            yield from _lost_ports(scenario, spec, replicas)
            if replicas.missing and not _tie(scenario, spec, replicas):
                yield _lack_of_room(scenario, spec, replicas)
    _spread_outages(found, dependents)
    yield from found.values()


def stopped_writes(scenario: Scenario) -> Iterator[LossImpact]:
    """Yield the services with replicated data whose writes would not resume by themselves."""
    for record in scenario.state.services.values():
        spec = record.spec
        if not record.replicas or spec.is_job:
            continue

        group = group_of_service(scenario.state, record.id)
        controller = controller_of(scenario.state, record)
        if group is not None and controller is not None and scenario.node in group.members:
            outage: WriteOutage | None = controller.write_outage(_node_loss(scenario), spec)
            setting = "postgres.prefer"
        else:
            outage = pool_outage(scenario, spec)
            setting = "failover.prefer"

        if outage is not None and math.isinf(outage.seconds):
            fix = (
                "first add or repair a node, and wait until `orca status` shows its standby as current; to run on one "
                f"node, first deploy with `{setting}` set to `availability`"
            )
            yield _impact(spec, Severity.ERROR, f"would accept no writes ({outage.reason})", fix)


def _pool_impact(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> LossImpact | None:
    if (outage := pool_outage(scenario, spec)) is None:
        return None
    if outage.seconds:
        return _down(spec, *outage)
    return (
        None if replicas.lost else _impact(spec, Severity.INFO, f"loses a standby and keeps serving: {outage.reason}")
    )


def _node_loss(scenario: Scenario) -> NodeLoss:
    return NodeLoss(
        state=scenario.state,
        observed=scenario.facts.observed,
        remaining=scenario.remaining,
        keeps_quorum=scenario.keeps_quorum,
        detection_s=detection_s(scenario),
        replanned=scenario.forecast.state,
        fleet=scenario.forecast.planner.fleet,
    )


def _impact(
    spec: ServiceSpec, severity: Severity, message: str, fix: str = "", topic: LossTopic = LossTopic.SERVICE
) -> LossImpact:
    subject = display_name(spec.id)
    return LossImpact(topic=topic, severity=severity, subject=subject, project=spec.project, message=message, fix=fix)


def _down(spec: ServiceSpec, seconds: float, reason: str, fix: str = "") -> LossImpact:
    if math.isinf(seconds):
        return replace(_impact(spec, Severity.ERROR, f"stays down: {reason}", fix), stays_down=True)
    message = f"is down for about {format_duration(math.ceil(seconds))}: {reason}"
    return replace(_impact(spec, Severity.WARNING, message, fix), down_s=math.ceil(seconds))


def _without_quorum(spec: ServiceSpec, replicas: Replicas, is_stopped: bool) -> LossImpact | None:
    if spec.schedule is not None and not is_stopped:
        return _down(spec, math.inf, "no run starts without a quorum")
    if replicas.survivors and spec.singleton is not None:
        return _down(spec, math.inf, "a singleton cannot renew its lease without a quorum")
    if replicas.survivors and spec.disconnect.stop_after_s is not None:
        return _down(spec, math.inf, "`disconnect.stop_after` stops it without a quorum")
    return None


def _outage(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> LossImpact:
    left = len(replicas.survivors)
    serving = f"keeps serving with {left} replica{'' if left == 1 else 's'}"
    if left and (spec.is_global or not (replicas.missing or replicas.replacements)):
        return _impact(spec, Severity.INFO, serving)
    is_placed = bool(replicas.replacements) and not (left and replicas.missing)
    obstacle = None if is_placed else _tie(scenario, spec, replicas)
    if obstacle is None and not scenario.keeps_quorum:
        obstacle = "nothing is replaced without a quorum", ""
    elif obstacle is None and not is_placed:
        obstacle = "no other node can take it" if replicas.missing else "no other replica is ready", ""
    elif obstacle is None and all(
        scenario.lost_digests(scenario.forecast.state.spec_of(one)) for one in replicas.replacements
    ):
        obstacle = "no other node has its image or files", _REDEPLOY
    if obstacle is not None:
        reason, fix = obstacle
        degraded = _impact(spec, Severity.WARNING, f"{serving} and gets no replacement: {reason}", fix)
        return degraded if left else _down(spec, math.inf, reason, fix)
    seconds, targets = replacement_s(scenario, spec), _targets(scenario, replicas)
    if left:
        return _impact(
            spec, Severity.INFO, f"{serving}; replaced on {targets} in about {format_duration(math.ceil(seconds))}"
        )
    return _down(spec, seconds, f"it starts again on {targets}", _redundancy_fix(spec))


def _targets(scenario: Scenario, replicas: Replicas) -> str:
    return ", ".join(sorted({scenario.name_of(one.node) for one in replicas.replacements}))


def _redundancy_fix(spec: ServiceSpec) -> str:
    if spec.singleton is not None:
        return "shorten the singleton's `lease`"
    if needs_exclusive_data(spec) and spec.replicas <= 1:
        return ""  # a second replica would write to the same files
    if spec.replicas > 1:
        return f"spread its replicas: set `placement.replicas_per_node_max` to {spec.replicas - 1}"
    return "raise `scale.min` to 2" if spec.scale else "set `replicas` to 2, if it can run twice"


def _tie(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> tuple[str, str] | None:
    """Return what keeps a replica on the node however much room the others have, and the fix."""
    state, tie = scenario.state, host_tie(spec)
    for one in replicas.lost:
        for volume in local_volumes(spec, one.slot):
            if scenario.node in data_nodes(state, spec, one.slot, volume):
                return _data_tie(scenario, spec, volume)
    if spec.disconnect.replace_after_s is None:
        return "it is set never to be replaced", "remove `disconnect.replace_after`"
    if tie is not None and tie.is_strict and home_of(state, spec) == scenario.node:
        return f"it {tie.reason} on {scenario.name}", "label the nodes that can run it, and set `placement.labels`"
    sites = scenario.forecast.planner.fleet.sites
    if sites and all(misplacement(spec, site) for site in sites):
        return "its placement allows no other node", "change its `placement` so that a second node matches"
    for name in spec.placement.beside:
        if service_id(spec.project, name) in scenario.forecast.blocked:
            return f"it must run beside {name}, which cannot move", ""
    return None


def _data_tie(scenario: Scenario, spec: ServiceSpec, volume: Volume) -> tuple[str, str]:
    reason, fix = f"volume {volume.label} is on {scenario.name}", fallback_fix(scenario, volume.id)
    for replicated in replicated_data(scenario.state, (volume.id,), scenario.node):
        if replicated.successors(scenario.remaining):
            reason = f"its standby waits for `{replicated.takeover_command(volume.id)}`"
            fix = f"if {scenario.name} is lost, run that command; it loses the writes since the standby's last refresh"
    return reason, protection_fix(scenario, volume.id, [spec]) or fix


def _lack_of_room(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> LossImpact:
    reason = scenario.forecast.blocked.get(spec.id, "no node is left")
    message = f"has no room for {replicas.missing} of its replicas: {reason}"
    fix = "add a node, or make room on one of these" if scenario.remaining else "add a node"
    return _impact(spec, Severity.WARNING, message, fix, LossTopic.CAPACITY)


def _lost_content(scenario: Scenario, spec: ServiceSpec) -> Iterator[LossImpact]:
    lost = [one for one in scenario.lost_digests(spec) if scenario.node in scenario.facts.holders.get(one, ())]
    if lost and scenario.remaining:
        what = f"image {image_of(spec)}" if pin_of(spec).digest in lost else "a module or file"
        message = f"loses {what}, which no registry or other node has"
        yield _impact(spec, Severity.WARNING, message, _REDEPLOY, LossTopic.IMAGE)


def _lost_ports(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> Iterator[LossImpact]:
    published = (port for port in spec.ports if port.host_port is not None and not spec.is_relayed(port))
    ports = dict.fromkeys(f"{port.host_port}/{port.protocol.value}" for port in published)
    if ports and any(one.node == scenario.node for one in replicas.lost):
        message = f"no longer listens on {', '.join(ports)} at the address of {scenario.name}"
        if replicas.replacements and scenario.keeps_quorum:
            message += f", but at that of {_targets(scenario, replicas)}"
        fix = "reach it through the ingress, which listens on every node"
        yield _impact(spec, Severity.WARNING, message, fix, LossTopic.PORT)


def _spread_outages(found: dict[ServiceId, LossImpact], dependents: Dependents) -> None:
    """Make each service's outage as long as that of its dependencies. Outages only grow, so cycles end."""

    def length_s(service: ServiceId) -> float:
        return 0 if service not in found else math.inf if found[service].stays_down else found[service].down_s

    pending = sorted(found, key=length_s)
    while pending:
        cause = pending.pop()
        for spec in dependents.get(cause, ()):
            if length_s(cause) > length_s(spec.id):
                found[spec.id] = _down(spec, length_s(cause), f"it depends on {display_name(cause)}")
                pending.append(spec.id)
