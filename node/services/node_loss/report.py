"""Combine the consequences of a lost node into one report. No I/O."""

from collections.abc import Collection, Iterable, Iterator, Sequence, Set
from typing import Final

from consensus.scheduler.failover.obstacles import node_names
from consensus.state.queries.witnesses import same_host
from consensus.verdict.loss import Loss, possible_winners
from node.services.node_loss.data_loss import data_impacts
from node.services.node_loss.outages import Dependents, find_dependents, service_impacts, stopped_writes
from node.services.node_loss.public_address import address_impacts
from node.services.node_loss.scenario import ClusterFacts, Scenario
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.nodes.loss import LossImpact, LossTopic, NodeLoss
from orca.model.units import format_duration

_SEVERITIES: Final = (Severity.ERROR, Severity.WARNING, Severity.INFO)
_TOPICS: Final = tuple(LossTopic)


def predict_losses(facts: ClusterFacts, nodes: Iterable[NodeId], projects: Collection[str] = ()) -> Iterator[NodeLoss]:
    """Yield a report for each of `nodes`. With `projects`, it covers only those and the quorum."""
    dependents = find_dependents(facts.state)
    for node in nodes:
        lost = same_host(facts.state, node, facts.observed.nodes)
        losses = [_forecast(facts, lost, winner) for winner in possible_winners(facts.state, lost)]
        scenario = Scenario(facts, node, losses[0])
        found = _worst_impacts(facts, node, losses, dependents)
        impacts = [*_quorum_impacts(scenario), *(one for one in found if not projects or one.project in projects)]
        impacts.sort(
            key=lambda one: (_SEVERITIES.index(one.severity), _TOPICS.index(one.topic), not one.fix, one.subject)
        )
        has_room = all(one.topic is not LossTopic.CAPACITY for one in impacts)

        # A node that leaves takes no other one with it, and hands its projects to a standby that suits them.
        is_same = len(lost) == 1 and len(losses) == 1
        departure = losses[0] if is_same else _forecast(facts, {node}, None)
        stopped = stopped_writes(Scenario(facts, node, departure, departs=True))
        yield NodeLoss(
            node=node,
            name=scenario.name,
            is_alive=node in facts.observed.nodes,
            severity=impacts[0].severity if impacts else Severity.INFO,
            summary="; ".join(_summary(scenario, impacts, has_room=has_room)),
            keeps_quorum=scenario.keeps_quorum,
            has_room=has_room,
            down_s=max((one.down_s for one in impacts), default=0),
            impacts=tuple(impacts),
            stopped_writes=tuple(impact for impact in stopped if not projects or impact.project in projects),
        )


def _forecast(facts: ClusterFacts, lost: Set[NodeId], winner: int | None) -> Loss:
    return Loss(facts.state, facts.observed, facts.now_ms, lost, winner=winner)


def _worst_impacts(
    facts: ClusterFacts, node: NodeId, losses: Sequence[Loss], dependents: Dependents
) -> list[LossImpact]:
    """Return the worst that any of the `losses` does to each subject. They differ in the standby that takes over."""
    outcomes: list[LossImpact] = []
    for loss in losses:
        outcomes += service_impacts(Scenario(facts, node, loss), dependents)

    # Data and addresses belong to single nodes, and do not depend on who takes over.
    data: list[LossImpact] = []
    for lost_node in sorted(losses[0].nodes):
        scenario = Scenario(facts, lost_node, losses[0])
        data += data_impacts(scenario)
        outcomes += address_impacts(scenario)

    worst: dict[tuple[LossTopic, str, str], LossImpact] = {}
    for impact in sorted(outcomes, key=lambda impact: (_SEVERITIES.index(impact.severity), -impact.down_s)):
        worst.setdefault((impact.topic, impact.project, impact.subject), impact)
    return [*worst.values(), *data]


def _quorum_impacts(scenario: Scenario) -> Iterator[LossImpact]:
    if scenario.keeps_quorum:
        return
    left = len(scenario.voters.working - scenario.lost)
    message = (
        f"loses its quorum, with {left} of {len(scenario.facts.voters)} voters left: nothing is replaced or deployed"
        if scenario.remaining
        else "has no node left, and can only be restored from a backup"
    )
    fix = scenario.voters.fix()
    yield LossImpact(topic=LossTopic.QUORUM, severity=Severity.ERROR, subject="the cluster", message=message, fix=fix)


def _summary(scenario: Scenario, impacts: Sequence[LossImpact], *, has_room: bool) -> Iterator[str]:
    if others := sorted(scenario.lost - {scenario.node}):
        yield f"its host also runs {node_names(scenario.state, others)}"
    lasting = sum(one.stays_down and one.topic is LossTopic.SERVICE for one in impacts)
    down_s = max((one.down_s for one in impacts), default=0)
    if lasting:
        yield "1 service stays down" if lasting == 1 else f"{lasting} services stay down"
    else:
        yield f"services are back in about {format_duration(down_s)}" if down_s else "no service goes down"
    if any(one.topic is LossTopic.ADDRESS and not one.down_s for one in impacts):
        yield "the public address does not move"
    volumes = sum(one.loses_data for one in impacts)
    yield {0: "no data is lost", 1: "1 volume loses data"}.get(volumes, f"{volumes} volumes lose data")
    yield "the quorum holds" if scenario.keeps_quorum else "the quorum is lost"
    if scenario.remaining:
        yield "the rest has room" if has_room else "the rest lacks room"
