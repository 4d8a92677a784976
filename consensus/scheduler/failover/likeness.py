"""Prefer nodes that are like a project's owner. Few services reserve what they need, but the owner has enough."""

from collections.abc import Collection
from typing import Final, NamedTuple

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.state.records.failover import FailoverGroup
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts
from orca.model.volumes.use import runs_postgres

SETTLE_MS: Final = 600_000
"""How long after a takeover a project may move on. A later restart would come as a surprise."""


class Difference(NamedTuple):
    """The ways in which a node is worse than another, the gravest first. The least value is the best."""

    endangers_postgres: bool
    has_little_memory: bool
    has_other_architecture: bool
    has_little_cpu: bool


def difference(project: FailoverProject, node: NodeFacts, model: NodeFacts) -> Difference:
    """Compare `node` with `model`. Servers of one size report slightly different memory, so two thirds are enough."""
    is_foreign = node.architecture != model.architecture
    return Difference(
        endangers_postgres=is_foreign and any(map(runs_postgres, project.specs)),
        has_little_memory=node.memory_bytes * 3 < model.memory_bytes * 2,
        has_other_architecture=is_foreign,
        has_little_cpu=node.cpu_milli * 3 < model.cpu_milli * 2,
    )


def second_choices(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, suitable: Collection[NodeId]
) -> set[NodeId]:
    """Return those of the `suitable` members that are less like the owner than the best of them.

    The newest data wins an election on any node. So after a takeover, the new owner is compared with the former too.
    """
    known = situation.observed.last_facts | situation.observed.nodes
    model_id: NodeId | None = group.owner
    last = group.takeover
    if last is not None and not (last.is_planned or last.is_forced) and abs(situation.now_ms - last.at_ms) < SETTLE_MS:
        model_id = next((node.id for node in situation.state.nodes.values() if node.name == last.source_name), None)

    candidates = [known[node] for node in suitable if node != model_id]
    if not candidates:
        return set()

    # A leader that started after the failure has never seen the former owner.
    model = known[model_id] if model_id in known else max(candidates, key=lambda node: node.memory_bytes)
    differences = {node.id: difference(project, node, model) for node in candidates}
    least = min(differences.values())
    return {node for node, found in differences.items() if found > least}
