"""Decide when a tag is checked, which image waits, and when a project is updated. No I/O."""

from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.following import current_tag, followed_specs, new_images
from consensus.state.records.following import FollowedProject, NewImage, TagRecord
from node.services.updates.following.versions import is_downgrade, is_older
from node.workloads.images.pin_policy import is_same_image
from orca.model.ids import ProjectName, ServiceId
from orca.model.images.pins import ImagePin, image_of, pin_of
from orca.model.spec.service import ScheduleSpec, ServiceSpec
from orca.model.units import WallMs
from orca.model.updates.setting import UpdateMode
from orca.specs.cron_schedule import next_after

HOUR_MS: Final = 3_600_000
CHECK_EVERY_MS: Final = 24 * HOUR_MS
FAILED_CHECK_EVERY_MS: Final = 6 * HOUR_MS
FAILURES_FOR_NOTICE: Final = 3
WINDOW_MS: Final = HOUR_MS
"""An update may begin this long after a time of `at`, because projects take turns."""
SETBACK_PAUSES_MS: Final = (HOUR_MS, 6 * HOUR_MS, 24 * HOUR_MS, 7 * 24 * HOUR_MS)
"""The pauses grow quickly, because each attempt copies the project and may send a notification."""


class PlannedUpdate(NamedTuple):
    """The images that are applied together at `due_at_ms`, which is never in the past."""

    images: dict[ServiceId, NewImage]
    due_at_ms: WallMs


def needs_check(state: ClusterState, project: ProjectName, now_ms: WallMs) -> bool:
    """Return whether to check the tags of `project`. They are checked together, as they often move together."""
    for spec in followed_specs(state, project):
        tag = current_tag(state, spec)
        if tag is None:
            return True
        interval_ms = FAILED_CHECK_EVERY_MS if tag.problem else CHECK_EVERY_MS
        if abs(now_ms - tag.checked_at_ms) >= interval_ms:  # also if the clock was set back
            return True
    return False


def failed_check(state: ClusterState, spec: ServiceSpec, problem: str, now_ms: WallMs) -> TagRecord:
    """Return the record of a check that has failed."""
    tag = current_tag(state, spec) or _empty_tag(spec, now_ms)
    failures = tag.failures + 1
    failing_at_ms = now_ms if failures == FAILURES_FOR_NOTICE else tag.failing_at_ms
    return replace(tag, checked_at_ms=now_ms, problem=problem, failures=failures, failing_at_ms=failing_at_ms)


def unconfirmed_image(spec: ServiceSpec, reason: str, now_ms: WallMs) -> TagRecord:
    """Return the record of a local image that its registry does not offer. That is normal, so it is no failure."""
    return replace(_empty_tag(spec, now_ms), problem=f"its registry does not confirm the running image ({reason})")


def is_unconfirmed(spec: ServiceSpec, tag: TagRecord | None) -> bool:
    """Return whether `spec` has a local image that no check has found in its registry yet."""
    return pin_of(spec).is_local and (tag is None or tag.latest is None)


def passed_check(
    followed: FollowedProject,
    spec: ServiceSpec,
    latest: ImagePin,
    now_ms: WallMs,
    *,
    is_new: bool,
    running_version: str = "",
) -> TagRecord:
    """Return the record of a check that found `latest`, which `is_new` if the cluster would run other content."""
    tag = replace(_empty_tag(spec, now_ms), latest=latest)
    if not is_new:
        return tag

    fresh = NewImage(pin=latest, seen_at_ms=now_ms, behind_since_ms=now_ms, running_version=running_version)
    earlier = followed.tags.get(spec.id)
    if earlier is None or earlier.new is None or (earlier.image, earlier.running) != (tag.image, tag.running):
        return replace(tag, new=fresh)

    waiting = replace(earlier.new, seen_at_ms=min(earlier.new.seen_at_ms, now_ms))  # the clock may have been set back
    if is_same_image(waiting.pin, latest):
        # A registry may delete a digest that has lost its tag, so the newer one is safer.
        return replace(tag, new=replace(waiting, pin=latest) if followed.setbacks else waiting)
    is_withdrawn = is_older(latest.version, waiting.pin.version)
    if followed.refusal(waiting.pin) or is_withdrawn or is_older(waiting.pin.version, waiting.running_version):
        return replace(tag, new=fresh)
    if _keeps_its_turn(spec, waiting) and not followed.setbacks:
        return replace(tag, new=waiting)
    return replace(tag, new=replace(fresh, behind_since_ms=waiting.behind_since_ms))


def _empty_tag(spec: ServiceSpec, now_ms: WallMs) -> TagRecord:
    return TagRecord(image=image_of(spec), running=pin_of(spec).digest, checked_at_ms=now_ms)


def _keeps_its_turn(spec: ServiceSpec, waiting: NewImage) -> bool:
    """Return whether an image goes on waiting although its tag has moved on.

    It normally gives way, because it may have been withdrawn. But a tag that moves more often than `wait` would then
    never be applied, so this ends once images have replaced each other for a whole `wait`.
    """
    setting = spec.updates
    if setting is None or setting.mode is not UpdateMode.AUTO:
        return False
    return 0 < setting.wait_s * 1000 <= waiting.seen_at_ms - waiting.behind_since_ms


def planned_update(
    state: ClusterState, project: ProjectName, now_ms: WallMs, doubted_ms: int = 0
) -> PlannedUpdate | None:
    """Return the next automatic update. `doubted_ms` is a recent jump of the clock, which does not count as waiting."""
    followed = state.followed[project]
    images = {}
    window = ""
    ready_at_ms: int = now_ms
    for service, image in sorted(new_images(state, project).items()):
        setting = state.services[service].spec.updates
        if setting is None or setting.mode is not UpdateMode.AUTO:
            continue
        if is_downgrade(state.services[service], image):
            continue  # an older program may not understand the data, and the tag may have moved by mistake
        if followed.tags[service].problem:
            return None  # the image may have been withdrawn
        images[service] = image
        window = window or setting.at
        if setting.wait_s:
            ready_at_ms = max(ready_at_ms, image.seen_at_ms + int(setting.wait_s * 1000) + max(0, doubted_ms))
    if not images:
        return None

    if followed.setbacks:
        pause_ms = SETBACK_PAUSES_MS[min(followed.setbacks, len(SETBACK_PAUSES_MS)) - 1]
        if abs(now_ms - followed.setback_at_ms) < pause_ms:
            ready_at_ms = max(ready_at_ms, followed.setback_at_ms + pause_ms)

    if window:
        opens_at_ms = next_after(ScheduleSpec(cron=window), ready_at_ms - WINDOW_MS)
        if opens_at_ms is None:
            return None
        ready_at_ms = max(ready_at_ms, opens_at_ms)
    return PlannedUpdate(images, WallMs(ready_at_ms))
