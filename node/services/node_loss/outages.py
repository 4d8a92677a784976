"""Find the services that a lost node takes down or degrades, directly or through their dependencies. No I/O."""

import math
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.data_controller import WriteOutage
from consensus.scheduler.placement.feasible import misplacement
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.replicated_data.lookup import group_of_service, replicated_data
from consensus.state.queries.services.host_ties import home_of, host_tie
from consensus.state.queries.volumes.locations import data_nodes
from consensus.verdict.dependencies import Dependencies
from node.services.node_loss.data_loss import fallback_fix, protection_fix
from node.services.node_loss.recovery_time import detection_s, replacement_s, start_s
from node.services.node_loss.scenario import Replicas, Scenario
from node.services.node_loss.takeover import pool_outage
from orca.model.events import Severity
from orca.model.ids import NodeId, ServiceId, display_name, service_id
from orca.model.images.pins import image_of, pin_of
from orca.model.ingress.published_ports import is_on_every_node
from orca.model.nodes.loss import LossImpact, LossTopic
from orca.model.spec.service import ServiceSpec
from orca.model.units import format_duration
from orca.model.volumes.storage import Volume, local_volumes, needs_exclusive_data

_REDEPLOY: Final = "deploy it again while another node is up and has disk space, which makes a second copy"
Dependents = Mapping[ServiceId, list[ServiceSpec]]


def find_dependents(state: ClusterState) -> Dependents:
    """Return the services that need each service, in any project."""
    dependencies = Dependencies(state.services.values())
    found: dict[ServiceId, list[ServiceSpec]] = {}
    for spec in dependencies.serving.values():
        for needed in dependencies.direct(spec.id):
            found.setdefault(needed, []).append(spec)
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
            if (outage := _database_outage(scenario, record)) is not None:
                serving = _impact(spec, Severity.INFO, f"loses a standby and keeps serving: {outage.reason}")
                found[record.id] = _down(spec, *outage) if outage.seconds else serving
            if group.owner in scenario.lost:
                yield from _lost_ports(scenario, spec, replicas)
        elif replicas.lost and spec.is_job:
            message = "is interrupted, and any new attempt starts from the beginning"
            yield _impact(spec, Severity.INFO, message)
        elif record.replicas and not spec.is_job and (pooled := _pool_impact(scenario, spec, replicas)):
            found[record.id] = pooled
            yield from _lost_ports(scenario, spec, replicas)
            if not pooled.stays_down and scenario.loss.lacks_replica(record):
                found[record.id] = _stranded(scenario, spec)
            if not pooled.stays_down and replicas.missing:
                yield _lack_of_room(scenario, spec, replicas)
        elif replicas.lost or scenario.loss.lacks_replica(record):
            found[record.id] = _outage(scenario, record, replicas)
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

        outage = _database_outage(scenario, record)
        setting = "postgres.prefer"
        if outage is None:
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


def _stranded(scenario: Scenario, spec: ServiceSpec) -> LossImpact:
    """Describe a service whose volumes get a new owner on which it cannot run."""
    owner = scenario.name_of(scenario.loss.group_after(spec.project).owner)
    reason = scenario.forecast.blocked.get(spec.id, "the scheduler does not replace it")
    fix = "change that, or add a suitable node and raise `failover.standbys`"
    return _down(spec, math.inf, f"its volumes may end up on {owner}, where it cannot run ({reason})", fix)


def _database_outage(scenario: Scenario, record: ServiceRecord) -> WriteOutage | None:
    return scenario.loss.database_outage(record, keeps_quorum=scenario.keeps_quorum, detection_s=detection_s(scenario))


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


def _outage(scenario: Scenario, record: ServiceRecord, replicas: Replicas) -> LossImpact:
    spec = record.spec
    left = len(replicas.survivors)
    serving = f"keeps serving with {left} replica{'' if left == 1 else 's'}"
    if left and (spec.is_global or not (replicas.missing or replicas.replacements)):
        return _impact(spec, Severity.INFO, serving)
    if scenario.keeps_quorum and not (left or replicas.replacements) and scenario.forecast.active(spec.id):
        return _down(spec, start_s(scenario, spec), "its other replicas are not ready yet")

    is_placed = bool(replicas.replacements) and not (left and replicas.missing)
    obstacle = None if is_placed else _tie(scenario, spec, replicas)
    if obstacle is None and not scenario.keeps_quorum:
        obstacle = "nothing is replaced without a quorum", ""
    elif obstacle is None and not is_placed:
        obstacle = "no other node can take it", ""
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
            if one.node in data_nodes(state, spec, one.slot, volume) & scenario.lost:
                return _data_tie(scenario, spec, volume, one.node)
    if not replicas.lost and (unused := scenario.loss.lost_volume(spec)) is not None:
        return _data_tie(scenario, spec, unused, min(data_nodes(state, spec, 0, unused)))
    if spec.disconnect.replace_after_s is None:
        return "it is set never to be replaced", "remove `disconnect.replace_after`"
    if tie is not None and tie.is_strict and home_of(state, spec) in scenario.lost:
        return f"it {tie.reason} on {scenario.name}", "label the nodes that can run it, and set `placement.labels`"
    sites = scenario.forecast.planner.fleet.sites
    if sites and all(misplacement(spec, site) for site in sites):
        return "its placement allows no other node", "change its `placement` so that a second node matches"
    for name in spec.placement.beside:
        if service_id(spec.project, name) in scenario.forecast.blocked:
            return f"it must run beside {name}, which cannot move", ""
    return None


def _data_tie(scenario: Scenario, spec: ServiceSpec, volume: Volume, node: NodeId) -> tuple[str, str]:
    name = scenario.name_of(node)
    reason, fix = f"volume {volume.label} is on {name}", fallback_fix(scenario, volume.id)
    for replicated in replicated_data(scenario.state, (volume.id,), node):
        if replicated.successors(scenario.remaining):
            reason = f"its standby waits for `{replicated.takeover_command(volume.id)}`"
            fix = f"if {name} is lost, run that command; it loses the writes since the standby's last refresh"
    return reason, protection_fix(scenario, volume.id, [spec]) or fix


def _lack_of_room(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> LossImpact:
    reason = scenario.forecast.blocked.get(spec.id, "no node is left")
    message = f"has no room for {replicas.missing} of its replicas: {reason}"
    fix = "add a node, or make room on one of these" if scenario.remaining else "add a node"
    return _impact(spec, Severity.WARNING, message, fix, LossTopic.CAPACITY)


def _lost_content(scenario: Scenario, spec: ServiceSpec) -> Iterator[LossImpact]:
    holders = scenario.facts.holders
    lost = [digest for digest in scenario.lost_digests(spec) if not scenario.lost.isdisjoint(holders.get(digest, ()))]
    if lost and scenario.remaining:
        what = f"image {image_of(spec)}" if pin_of(spec).digest in lost else "a module or file"
        message = f"loses {what}, which no registry or other node has"
        yield _impact(spec, Severity.WARNING, message, _REDEPLOY, LossTopic.IMAGE)


def _lost_ports(scenario: Scenario, spec: ServiceSpec, replicas: Replicas) -> Iterator[LossImpact]:
    published = (port for port in spec.ports if port.host_port is not None and not is_on_every_node(spec, port))
    ports = dict.fromkeys(f"{port.host_port}/{port.protocol.value}" for port in published)
    if ports and any(one.node in scenario.lost for one in replicas.lost):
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
