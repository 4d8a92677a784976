"""Describe the progress of an update. No I/O."""

from collections.abc import Callable

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.status import running_updates
from consensus.state.records.updates import UpdateRecord
from orca.model.events import Severity
from orca.model.ids import ProjectName
from orca.model.updates.progress import UPDATE_STEPS, UpdatePhase, UpdateView


def update_view(update: UpdateRecord) -> UpdateView:
    """Return `update` as the API shows it."""
    ended_at_ms = update.phase_at_ms if update.phase.has_ended else None
    waited_s = None
    if ended_at_ms is not None and update.shut_at_ms is not None:
        waited_s = max(0.0, (ended_at_ms - update.shut_at_ms) / 1000)

    text = UPDATE_STEPS[update.phase]
    if waited_s is not None:
        text += f" (clients waited for {waited_s:.0f} s)"
    if update.failure:
        text += f": {update.failure}"
    if update.phase is UpdatePhase.UNDONE and update.has_data:
        text = text.removesuffix(".")
        text += (
            ".\nWhat was written to the volumes since the new release started is set aside in a snapshot, unless a "
            f"full pool has needed the space. `orca restore {update.project} --list` names it"
        )

    return UpdateView(
        id=update.id,
        project=update.project,
        phase=update.phase,
        text=text,
        actor=update.actor,
        began_at_ms=update.began_at_ms,
        ended_at_ms=ended_at_ms,
        rehearsal=update.rehearsal,
        failure=update.failure,
        waited_s=waited_s,
    )


def queued_view(state: ClusterState, update: UpdateRecord, can_access: Callable[[ProjectName], bool]) -> UpdateView:
    """Return `update` as the API shows it, with the update that it waits for if it does not have the turn."""
    view = update_view(update)
    if update.phase.has_ended:
        return view
    first = running_updates(state)[0]
    if first.project == update.project:
        return view
    if not can_access(first.project):
        return replace(view, text="waiting for its turn, after the update of another project")

    text = f"waiting for its turn, after the update of {first.project}"
    if not first.phase.affects_production:
        text += f"; `orca updates skip {first.project}` cancels that one"
    return replace(view, text=text)


def severity_of(update: UpdateRecord) -> Severity:
    """Return how serious the outcome of an update is."""
    return {UpdatePhase.DONE: Severity.INFO, UpdatePhase.FAILED: Severity.ERROR}.get(update.phase, Severity.WARNING)
