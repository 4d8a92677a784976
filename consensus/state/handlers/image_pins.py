"""Pin existing revisions to an image without replacing their containers."""

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, PinImage
from consensus.state.handlers.results_and_validation import NOTHING, HandlerResult, check_text, touch_plans
from consensus.state.handlers.volumes import settle_volumes
from consensus.state.records import RevisionRecord
from consensus.state.schema_gates import SchemaGate
from consensus.state.volume_queries import has_home_elsewhere
from orca.errors import NotAvailableError
from orca.model.allocation import DesiredStatus
from orca.model.ids import StateRevision, display_name
from orca.model.image_pin import ImagePin, pin_of, with_pin


def pin_image(state: ClusterState, at: StateRevision, command: PinImage) -> HandlerResult:
    """Apply `PinImage`. The first digest wins, and a service that is gone is ignored."""
    check_text("an image's digest", command.pin.digest)
    record = state.services.get(command.service)
    if record is None:
        return NOTHING
    revisions = tuple(_pinned(one, command) for one in record.revisions)
    if revisions == record.revisions:
        return NOTHING
    state.services[record.id] = msgspec.structs.replace(record, revisions=revisions)
    for allocation in state.allocations_of(record.id):
        if allocation.desired is DesiredStatus.RUNNING:
            settle_volumes(state, allocation)
    touch_plans(state, at)
    return NOTHING


def check_keeps_homes(state: ClusterState, command: Command) -> None:
    """Raise NotAvailableError for a pin that would make a former owner the home of a volume again.

    Schema 2 does that, and must go on doing it for as long as older nodes apply the same log.
    """
    if not isinstance(command, PinImage) or state.schema >= SchemaGate.VOLUME_IDENTITY:
        return
    running = (one for one in state.allocations_of(command.service) if one.desired is DesiredStatus.RUNNING)
    if any(has_home_elsewhere(state, one, state.spec_of(one)) for one in running):
        name = display_name(command.service)
        raise NotAvailableError(
            f"cannot pin the image of {name} while it has a replica on the former owner of its volume; "
            f"run `orca stop {name}` first, or upgrade every node"
        )


def _pinned(revision: RevisionRecord, command: PinImage) -> RevisionRecord:
    pin = pin_of(revision.spec)
    if revision.template == command.template and pin.digest in ("", command.pin.digest):
        pin = command.pin
    elif pin == ImagePin():
        # Its image is unknown, but a rollback to it must not detach the data.
        pin = ImagePin(volumes=command.pin.volumes)
    return msgspec.structs.replace(revision, spec=with_pin(revision.spec, pin))
