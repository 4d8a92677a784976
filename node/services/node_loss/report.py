"""Combine the consequences of a lost node into one report. No I/O."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final

from node.services.node_loss.data_loss import data_impacts
from node.services.node_loss.outages import find_dependents, service_impacts, stopped_writes
from node.services.node_loss.public_address import address_impacts
from node.services.node_loss.scenario import ClusterFacts, Scenario
from orca.model.event import Severity
from orca.model.ids import NodeId
from orca.model.node_loss_view import LossImpact, LossTopic, NodeLoss
from orca.model.roles_and_ca_states import NodeRole
from orca.model.units import format_duration

_SEVERITIES: Final = (Severity.ERROR, Severity.WARNING, Severity.INFO)
_TOPICS: Final = tuple(LossTopic)


def predict_losses(facts: ClusterFacts, nodes: Iterable[NodeId], projects: Collection[str] = ()) -> Iterator[NodeLoss]:
    """Yield a report for each of `nodes`. With `projects`, it covers only those and the quorum."""
    dependents = find_dependents(facts.state)
    for node in nodes:
        scenario = Scenario(facts, node)
        found = (*service_impacts(scenario, dependents), *data_impacts(scenario), *address_impacts(scenario))
        impacts = [*_quorum_impacts(scenario), *(one for one in found if not projects or one.project in projects)]
        impacts.sort(
            key=lambda one: (_SEVERITIES.index(one.severity), _TOPICS.index(one.topic), not one.fix, one.subject)
        )
        has_room = all(one.topic is not LossTopic.CAPACITY for one in impacts)
        stopped = stopped_writes(scenario.as_departure())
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


def _quorum_impacts(scenario: Scenario) -> Iterator[LossImpact]:
    if scenario.keeps_quorum:
        return
    voters, alive = scenario.facts.voters, scenario.facts.observed.nodes
    members = sum(one.role is NodeRole.MEMBER for one in scenario.state.nodes.values())
    if broken := sorted(scenario.name_of(one) for one in voters if one not in alive or alive[one].store_problem):
        fix = f"repair or replace {', '.join(broken)}"
    elif members < 3:
        fix = f"join {3 - members} more node{'' if members == 2 else 's'}, to have three voters (one may be a witness)"
    else:
        fix = "let three nodes vote; `orca quorum` says why they do not"
    message = (
        f"loses its quorum, with {scenario.voters_left} of {len(voters)} voters left: nothing is replaced or deployed"
        if scenario.remaining
        else "has no node left, and can only be restored from a backup"
    )
    yield LossImpact(topic=LossTopic.QUORUM, severity=Severity.ERROR, subject="the cluster", message=message, fix=fix)


def _summary(scenario: Scenario, impacts: Sequence[LossImpact], *, has_room: bool) -> Iterator[str]:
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
