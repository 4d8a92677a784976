"""Say what changed in a project shortly before a failure, whether or not it is to blame. No I/O."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from node.alerts.diagnosis.evidence import RECENT_MS, recent_secrets
from node.alerts.diagnosis.observations import Observation
from node.alerts.diagnosis.result import Project
from node.alerts.diagnosis.timeline import TAKEOVERS, describe_action
from node.alerts.templates import listed, without_marks
from node.core.secrets.redaction import quotable_actor
from orca.model.alerts.incident_evidence import ChangeSupport, RecentChange
from orca.model.events import EventKind
from orca.model.ids import display_name
from orca.model.services.run_names import owner_of
from orca.model.units import format_duration

CHANGES_MAX: Final = 4
VALUES_MAX: Final = 2
KEYS_MAX: Final = 8
_ACTIONS: Final = TAKEOVERS | {
    EventKind.SERVICE_STOPPED,
    EventKind.SERVICE_REMOVED,
    EventKind.SERVICE_RESTARTED,
    EventKind.RESTORE_FINISHED,
}
"""The changes that no field of a spec shows."""


def earlier_changes(seen: Observation, changes: Sequence[RecentChange], project: Project) -> list[str]:
    """Return a sentence for each change before the failure of `seen`. `changes` has the most suspect first."""
    revisions = list(_revisions(changes))
    # The first revision is the one that a rollback would undo.
    found = revisions[:1] + sorted([*revisions[1:], *_actions(seen, project)], reverse=True)

    sentences = []
    for at_ms, text in found[:CHANGES_MAX]:
        seconds = max(1, (seen.since_ms - at_ms) // 1000)
        sentences.append(f"{format_duration(seconds)} earlier, {without_marks(text)}.")
    if len(found) > CHANGES_MAX:
        sentences.append(f"`orca events` has {len(found) - CHANGES_MAX} more of the project's changes.")
    return sentences


def _revisions(changes: Sequence[RecentChange]) -> Iterator[tuple[int, str]]:
    shown = [change for change in changes if change.support is not ChangeSupport.UNRELATED]
    order = list(dict.fromkeys((change.service, change.revision) for change in shown))

    def rank(change: RecentChange) -> int:
        return order.index((change.service, change.revision))

    for _, group in groupby(sorted(shown, key=rank), key=rank):
        first, *others = group
        opening = f"revision {first.revision} of {display_name(first.service)} "
        text = " and ".join((first.text, *(other.text.removeprefix(opening) for other in others)))
        if len(others) >= VALUES_MAX:
            text = f"{first.text}, and also {listed([other.key for other in others], KEYS_MAX)}"
        yield first.at_ms, f"{text}; {first.reason}" if first.reason else text


def _actions(seen: Observation, project: Project) -> set[tuple[int, str]]:
    found = set()
    for user in (seen, *project.changed):
        for secret in recent_secrets(user):
            if secret.at_ms <= seen.since_ms:
                found.add((secret.at_ms, f"{quotable_actor(secret.actor)} changed the secret {secret.name}"))

    for event in project.events:
        is_of_service = event.service is not None and owner_of(event.service) == event.service
        is_recent = 0 <= seen.since_ms - event.at_ms <= RECENT_MS
        if event.kind in _ACTIONS and is_of_service and is_recent and not event.is_side_effect:
            found.add((event.at_ms, describe_action(event)))
    return found
