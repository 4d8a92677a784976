"""Announce the next replicas of a rolling update, so that their nodes create them while the current ones start.

An upcoming replica is only a note in the rollout. It is not an allocation, so it reserves nothing, gets no traffic and
cannot start. When its turn comes it is placed under the announced ID, if its node can still take it.
"""

from collections.abc import Sequence

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.reconciliation.update_order import is_interchangeable
from consensus.state.records.services import ServiceRecord
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import RuntimeKind


def slots_to_announce(situation: SchedulingContext, record: ServiceRecord, placed: Sequence[Allocation]) -> list[int]:
    """Return the slots that follow the replicas just `placed` and are not announced yet."""
    spec, rollout = record.spec, record.rollout
    is_rolling = rollout.state is RolloutState.PROGRESSING and not (rollout.is_paused or record.is_staged)
    if not is_rolling or record.base is None or record.is_restarting:
        return []
    if spec.runtime is not RuntimeKind.DOCKER or not is_interchangeable(spec):
        return []
    if spec.placement.beside or spec.resources.gpu:  # its container would name things that may be gone by then
        return []
    filled = {
        one.slot
        for one in (*situation.allocations[record.id], *placed)
        if one.template == record.current.template and one.desired is DesiredStatus.RUNNING
    }
    count = min(record.replicas - len(filled), max(1, spec.deploy.max_surge))
    following = [slot for slot in range(record.replicas) if slot not in filled][: max(0, count)]
    return [slot for slot in following if all(one.slot != slot for one in rollout.upcoming)]
