"""What the notification channels are told about updates. No I/O."""

from collections.abc import Iterator
from functools import partial

from consensus.state.cluster import ClusterState
from consensus.state.following_queries import new_images
from node.core.announcement import Announcement
from node.services.updates.progress import severity_of, update_view
from orca.model.image_pin import image_of
from orca.model.updates.setting import UpdateMode


def announcements(state: ClusterState) -> Iterator[Announcement]:
    """Yield the news in `state`, whether or not it has been sent."""
    for update in state.updates.values():
        if update.phase.has_ended:
            yield Announcement(
                topic=f"update:{update.project}:{update.id}",
                project=update.project,
                at_ms=update.phase_at_ms,
                title=f"update of {update.project}: {update.phase.value}",
                text=f"{update.project}: {update_view(update).text}",
                severity=severity_of(update),
            )

    for project, followed in state.followed.items():
        about_project = partial(Announcement, project=project, title=f"new image for {project}")
        for service, image in new_images(state, project).items():
            spec = state.services[service].spec
            if spec.updates is not None and spec.updates.mode is UpdateMode.NOTIFY:
                text = f"{service}: {image_of(spec)} has a new image; `orca updates apply {project}` applies it"
                yield about_project(topic=f"image:{service}", at_ms=image.seen_at_ms, text=text)

        # Only the first setback is news, and an update that has ended has announced its own.
        latest = state.updates.get(project)
        if followed.setbacks == 1 and (latest is None or latest.phase_at_ms < followed.setback_at_ms):
            text = f"{project} cannot be updated: {followed.setback}"
            yield about_project(topic=f"setback:{project}", at_ms=followed.setback_at_ms, text=text)
