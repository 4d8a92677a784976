"""Pin existing revisions to an image without replacing their containers."""

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import PinImage
from consensus.state.handlers.results_and_validation import NOTHING, HandlerResult, check_text, touch_plans
from consensus.state.handlers.volumes.locations import settle_volumes
from consensus.state.records.services import RevisionRecord
from orca.model.ids import StateRevision
from orca.model.images.pins import ImagePin, pin_of, with_pin
from orca.model.replicas.allocation import DesiredStatus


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


def _pinned(revision: RevisionRecord, command: PinImage) -> RevisionRecord:
    pin = pin_of(revision.spec)
    if revision.template == command.template and pin.digest in ("", command.pin.digest):
        pin = command.pin
    elif pin == ImagePin():
        # Its image is unknown, but a rollback to it must not detach the data.
        pin = ImagePin(volumes=command.pin.volumes)
    return msgspec.structs.replace(revision, spec=with_pin(revision.spec, pin))
