"""Keep the record of each project that has `updates`: who turned that on, the new images, and the refused ones."""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.following import FollowingCommand, RecordTags, SkipImages
from consensus.state.commands.services_and_plans import PutServices
from consensus.state.handlers.results_and_validation import NOTHING, TEXT_MAX, CommandRejected, HandlerResult, touch
from consensus.state.queries.access.sso_users import token_of
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.following import new_images, updater_limit
from consensus.state.queries.updates.status import running_update
from consensus.state.records.following import FollowedProject, RefusedImage
from consensus.state.records.services import ServiceRecord
from orca.model.ids import ProjectName, ServiceId, StateRevision
from orca.model.images.pins import ImagePin, image_of, pin_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.updates.progress import UpdatePhase

REFUSED_KEPT: Final = 100
"""The number of refused images that a project remembers, in addition to one for each service."""


def apply_following(state: ClusterState, at: StateRevision, command: FollowingCommand) -> HandlerResult:
    """Apply a command about followed tags."""
    if command.project not in state.followed:
        raise CommandRejected("not_found", f"project {command.project[:80]!r} does not have the `updates` setting")
    if isinstance(command, RecordTags):
        _record_tags(state, command)
    else:
        _skip(state, command)
    touch(state, at)
    return NOTHING


def _record_tags(state: ClusterState, command: RecordTags) -> None:
    project = command.project
    before = new_images(state, project)
    known = state.followed[project].tags | command.tags
    tags = {record.id: known[record.id] for record in services_of(state, project) if record.id in known}
    state.followed[project] = replace(state.followed[project], tags=tags)

    if command.setback:
        _add_setback(state, project, command.setback, command.at_ms)
    elif command.is_requested or new_images(state, project) != before:
        _clear_setbacks(state, project)


def _skip(state: ClusterState, command: SkipImages) -> None:
    if running_update(state, command.project) is not None:
        raise CommandRejected("conflict", f"{command.project} is being updated; wait for the outcome")
    pending = new_images(state, command.project)
    if not pending:
        raise CommandRejected("conflict", f"{command.project} has no pending image to skip; see `orca updates`")
    _refuse(state, command.project, [image.pin for image in pending.values()], f"skipped by {command.actor}")


def follow_deployed(
    state: ClusterState, at: StateRevision, command: PutServices, before: Mapping[ServiceId, ServiceRecord | None]
) -> None:
    """Lend the deployer's permissions to the updates whose setting it changes, or which have lost theirs."""
    for entry in command.entries:
        spec = entry.spec
        if spec.updates is None or is_run(spec):
            continue

        followed = state.followed.get(spec.project)
        earlier = before[spec.id]
        if followed is not None and earlier is not None and earlier.spec.updates == spec.updates:
            has_lapsed = updater_limit(state, spec.project, command.at_ms) is None
            if command.is_edit or not has_lapsed:
                continue

        token = token_of(state, command.actor)
        followed = followed or FollowedProject(actor=command.actor)
        state.followed[spec.project] = replace(followed, actor=command.actor, token=None if token is None else token.id)
        _clear_setbacks(state, spec.project)
        touch(state, at)

    for project in dict.fromkeys(entry.spec.project for entry in command.entries):
        forget_unfollowed(state, project)


def forget_unfollowed(state: ClusterState, project: ProjectName) -> None:
    """Delete the record of a project in which no service has the setting any more."""
    if project in state.followed and not any(record.spec.updates for record in services_of(state, project)):
        del state.followed[project]


def refuse_rolled_back(state: ClusterState, present: ServiceSpec, earlier: ServiceSpec) -> None:
    """Refuse the image that a rollback or a restore leaves, because its tag would bring it back."""
    update = running_update(state, present.project)
    if update is not None and update.phase.affects_production:
        return  # the update undoes itself, and its outcome will say whether the image is at fault

    pin = pin_of(present)
    is_followed = present.updates is not None and present.project in state.followed and not pin.is_local
    if is_followed and image_of(present) == image_of(earlier) and pin.digest not in {"", pin_of(earlier).digest}:
        _refuse(state, present.project, [pin], "it was rolled back")


def settle_followed(state: ClusterState) -> None:
    """Record the outcome of each update that has just ended."""
    for project, update in state.updates.items():
        followed = state.followed.get(project)
        if followed is None or followed.settled_update == update.id or not update.phase.has_ended:
            continue
        state.followed[project] = replace(followed, settled_update=update.id)

        offered = {tag.new.pin.digest: tag.new.pin for tag in followed.tags.values() if tag.new is not None}
        if update.phase is UpdatePhase.DONE:
            _clear_setbacks(state, project)
        elif update.is_release_at_fault and update.is_images_only:
            pins = [offered.get(digest, ImagePin(digest=digest)) for digest in update.images.values()]
            _refuse(state, project, pins, update.failure or "its update failed")
        elif any(digest in offered for digest in update.images.values()):
            _add_setback(state, project, update.failure, update.phase_at_ms)


def _refuse(state: ClusterState, project: ProjectName, pins: Iterable[ImagePin], reason: str) -> None:
    followed = state.followed[project]
    refused = followed.refused + tuple(RefusedImage(pin=pin, reason=reason[:TEXT_MAX]) for pin in pins)
    state.followed[project] = replace(followed, refused=refused[-(REFUSED_KEPT + len(followed.tags)) :])


def _add_setback(state: ClusterState, project: ProjectName, reason: str, at_ms: WallMs) -> None:
    followed = state.followed[project]
    count = followed.setbacks + 1
    state.followed[project] = replace(followed, setbacks=count, setback=reason[:TEXT_MAX], setback_at_ms=at_ms)


def _clear_setbacks(state: ClusterState, project: ProjectName) -> None:
    state.followed[project] = replace(state.followed[project], setbacks=0, setback="")
