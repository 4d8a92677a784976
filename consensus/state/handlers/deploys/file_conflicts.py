"""Take back a deploy whose tracked files cannot be put in place.

The node finds out only when a replica is about to start, and by then the old one has usually stopped. The app's data is
untouched and waiting cannot help, so the old revision returns at once, whatever the service says about rollbacks.
"""

from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volumes import ReportFileConflict
from consensus.state.handlers.deploys.automatic_rollback import auto_rollback, settle_rollout
from consensus.state.handlers.deploys.jobs import end_jobs
from consensus.state.queries.services.releases import is_one_shot
from consensus.state.records.services import ServiceRecord
from orca.model.services.views import RolloutState
from orca.model.units import WallMs

_MESSAGE_LENGTH_MAX: Final = 2000


def undo_deploy(state: ClusterState, command: ReportFileConflict) -> None:
    """Fail the rollouts that `command` names, and roll their services back."""
    message = command.message[:_MESSAGE_LENGTH_MAX]
    for service, revision in sorted(command.revisions.items()):
        record = state.services.get(service)
        if record is None or record.current.revision != revision:
            continue
        if record.rollout.state is not RolloutState.PROGRESSING:
            continue

        failed = _fail(state, record, message, command.at_ms)
        if not is_one_shot(failed):
            auto_rollback(state, failed, message, command.at_ms, is_forced=True)


def _fail(state: ClusterState, record: ServiceRecord, message: str, at_ms: WallMs) -> ServiceRecord:
    rollout = replace(record.rollout, state=RolloutState.FAILED, message=message, ended_at_ms=at_ms, upcoming=())
    # A migration of the new release must not run on the files of the old one.
    failed = replace(record, rollout=rollout, is_stopped=record.is_stopped or is_one_shot(record))
    state.services[record.id] = failed
    if record.rollout.waits_for is not None:
        end_jobs(state, failed)
    settle_rollout(state, failed, at_ms)
    return state.services[record.id]
