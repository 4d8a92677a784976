"""Describe the images that a project follows. No I/O."""

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.following import current_tag, updater_limit, why_not_followed
from consensus.state.queries.updates.status import running_update
from consensus.state.records.services import ServiceRecord
from node.services.updates.following.policy import PlannedUpdate, is_unconfirmed
from node.services.updates.following.versions import is_downgrade
from node.workloads.images.pin_policy import previous_of
from orca.messages.times import format_time
from orca.model.ids import ProjectName
from orca.model.images.pins import image_of, pin_of
from orca.model.units import WallMs, format_duration
from orca.model.updates.following import FollowedImage, ImageState
from orca.model.updates.progress import UPDATE_STEPS
from orca.model.updates.setting import UpdateMode

LAPSED = "automatic updates have stopped, because {} turned them on and has lost access; deploy again to resume"


def image_views(
    state: ClusterState, project: ProjectName, planned: PlannedUpdate | None, obstacle: str, now_ms: WallMs
) -> list[FollowedImage]:
    """Return a view of each service that has `updates`. `obstacle` is what keeps an update from beginning now."""
    followed = state.followed[project]
    has_lapsed = updater_limit(state, project, now_ms) is None
    views = []
    for record in sorted(services_of(state, project), key=lambda record: record.id):
        spec = record.spec
        if spec.updates is None:
            continue
        image_state, text = _describe(state, record, now_ms)

        due_at_ms = None
        if has_lapsed and spec.updates.mode is UpdateMode.AUTO:
            text += f"; {LAPSED.format(followed.actor)}"
        elif image_state is ImageState.PENDING and planned is not None and spec.id in planned.images:
            due_at_ms = planned.due_at_ms
            text += f"; due at {format_time(due_at_ms)}" if due_at_ms > now_ms else "; due now"
            if obstacle and due_at_ms <= now_ms:
                text += f", but {obstacle}"
            if followed.setback:
                text += f"; the last attempt failed: {followed.setback}"

        tag = current_tag(state, spec)
        view = FollowedImage(
            service=spec.id,
            image=image_of(spec),
            mode=spec.updates.mode.value,
            state=image_state,
            text=text,
            digest=pin_of(spec).digest,
            new_digest="" if tag is None or tag.new is None else tag.new.pin.digest,
            checked_at_ms=None if tag is None else tag.checked_at_ms,
            due_at_ms=due_at_ms,
        )
        views.append(view)
    return views


def _describe(state: ClusterState, record: ServiceRecord, now_ms: WallMs) -> tuple[ImageState, str]:
    spec = record.spec
    update = running_update(state, spec.project)
    if update is not None and (spec.id in update.images or update.is_shut):
        return ImageState.UPDATING, f"updating: {UPDATE_STEPS[update.phase]}"
    if reason := why_not_followed(state, record):
        return ImageState.NOT_FOLLOWED, f"not followed: {reason}"

    tag = current_tag(state, spec)
    if tag is not None and tag.new is not None:
        stale = f"; not checked again: {tag.problem}" if tag.problem else ""
        if refusal := state.followed[spec.project].refusal(tag.new.pin):
            return ImageState.REFUSED, f"refused: {refusal}{stale}"
        text = (
            f"new for {_age(tag.new.seen_at_ms, now_ms)}{version_change(tag.new.running_version, tag.new.pin.version)}"
        )
        if is_downgrade(record, tag.new):
            text += f"; it is older, so only `orca updates apply {spec.project}` applies it"
        return ImageState.PENDING, text + stale

    if tag is not None and is_unconfirmed(spec, tag) and not tag.failures:
        return ImageState.NOT_FOLLOWED, f"not followed: {tag.problem}"
    if tag is None or tag.problem:
        return ImageState.NOT_CHECKED, "not checked yet" if tag is None else f"not checked: {tag.problem}"
    return ImageState.UNCHANGED, f"unchanged for {_age(previous_of(state, spec).since_ms, now_ms)}"


def version_change(before: str, after: str) -> str:
    """Return the versions of two images as a remark in parentheses; empty if the second has none."""
    if not after:
        return ""
    return f" (version {after})" if before in {"", after} else f" (version {before} to {after})"


def _age(since_ms: int, now_ms: WallMs) -> str:
    return format_duration(max(1, (now_ms - since_ms) // 1000))
