"""Describe the progress of an update. No I/O."""

from consensus.state.update_records import UpdateRecord
from orca.model.event import Severity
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


def severity_of(update: UpdateRecord) -> Severity:
    """Return how serious the outcome of an update is."""
    return {UpdatePhase.DONE: Severity.INFO, UpdatePhase.FAILED: Severity.ERROR}.get(update.phase, Severity.WARNING)
