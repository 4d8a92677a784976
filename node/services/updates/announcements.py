"""What the notification channels are told about updates. No I/O."""

from collections.abc import Iterator
from functools import partial

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.following import current_tag, followed_specs, new_images
from consensus.state.records.updates import UpdateRecord
from node.core.alerts.announcement import Announcement
from node.services.updates.following.versions import is_downgrade
from node.services.updates.following.views import version_change
from node.services.updates.progress import severity_of, update_view
from orca.model.events import Severity
from orca.model.ids import ProjectName, ServiceId
from orca.model.images.pins import image_of, pin_of, short_digest
from orca.model.updates.setting import UpdateMode


def announcements(state: ClusterState) -> Iterator[Announcement]:
    """Yield the news in `state`, whether or not it has been sent."""
    for update in state.updates.values():
        if update.phase.has_ended:
            images = [_describe_image(state, update, service) for service in sorted(update.images)]
            yield Announcement(
                topic=f"update:{update.project}:{update.id}",
                project=update.project,
                at_ms=update.phase_at_ms,
                title=f"update of {update.project}: {update.phase.value}",
                text="\n".join((f"{update.project}: {update_view(update).text}", *images)),
                severity=severity_of(update),
            )

    for project, followed in state.followed.items():
        about_project = partial(Announcement, project=project, title=f"new image for {project}")
        for service, image in new_images(state, project).items():
            record = state.services[service]
            is_older = is_downgrade(record, image)
            if is_older or (record.spec.updates is not None and record.spec.updates.mode is UpdateMode.NOTIFY):
                news = "has moved to an older image" if is_older else "has a new image"
                versions = version_change(image.running_version, image.pin.version)
                text = f"{service}: {image_of(record.spec)} {news}{versions}; `orca updates apply {project}` applies it"
                yield about_project(topic=f"image:{service}", at_ms=image.seen_at_ms, text=text)
        yield from _failing_checks(state, project)

        # Only the first setback is news, and an update that has ended has announced its own.
        latest = state.updates.get(project)
        if followed.setbacks == 1 and (latest is None or latest.phase_at_ms < followed.setback_at_ms):
            text = f"{project} cannot be updated: {followed.setback}"
            yield about_project(topic=f"setback:{project}", at_ms=followed.setback_at_ms, text=text)


def _failing_checks(state: ClusterState, project: ProjectName) -> Iterator[Announcement]:
    """Yield one announcement for all tags whose checks keep failing. It is news again only when another joins them."""
    lines = []
    times = []
    for spec in followed_specs(state, project):
        tag = current_tag(state, spec)
        if tag is not None and tag.failing_at_ms is not None:
            lines.append(f"{spec.id}: {tag.image} cannot be checked for new images: {tag.problem}")
            times.append(tag.failing_at_ms)
    if times:
        yield Announcement(
            topic=f"checks:{project}",
            project=project,
            at_ms=max(times),
            title=f"images of {project} are not checked",
            text="\n".join((*lines, f"`orca updates check {project}` tries again")),
            severity=Severity.WARNING,
        )


def _describe_image(state: ClusterState, update: UpdateRecord, service: ServiceId) -> str:
    """Name the image that `update` has brought or tried for a service."""
    digest = update.images[service]
    record = state.services.get(service)
    revisions = {} if record is None else {kept.revision: kept.spec for kept in record.revisions}
    earlier = revisions.get(update.before[service].revision) if service in update.before else None
    before = "" if earlier is None else pin_of(earlier).version

    # An image that has failed its rehearsal is in no revision. Only a followed tag remembers it.
    tag = state.followed[update.project].tags.get(service) if update.project in state.followed else None
    if tag is not None and tag.new is not None and tag.new.pin.digest == digest:
        return f"{service}: {tag.image}{version_change(tag.new.running_version, tag.new.pin.version)}"
    for spec in reversed(revisions.values()):
        if pin_of(spec).digest == digest:
            return f"{service}: {image_of(spec)}{version_change(before, pin_of(spec).version)}"
    return f"{service}: {short_digest(digest)}"
