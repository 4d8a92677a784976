"""What the notification channels are told about updates. No I/O."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from node.core.announcement import Announcement
from node.services.updates.progress import severity_of, update_view


def announcements(state: ClusterState) -> Iterator[Announcement]:
    """Yield the news in `state`, whether or not it has been sent."""
    for update in state.updates.values():
        if update.phase.has_ended:
            yield Announcement(
                topic=f"update:{update.id}",
                project=update.project,
                at_ms=update.phase_at_ms,
                title=f"update of {update.project}: {update.phase.value}",
                text=f"{update.project}: {update_view(update).text}",
                severity=severity_of(update),
            )
