"""Commands about the images of revisions."""

from consensus.state.commands.base import SystemCommand
from orca.model.ids import ServiceId
from orca.model.images.pins import ImagePin


class PinImage(SystemCommand, frozen=True, kw_only=True, tag="pin_image"):
    """Record in place which image the revisions of `service` with this `template` run.

    A revision that has a digest keeps it: only a pin with the same digest updates its other fields.
    """

    service: ServiceId
    template: str
    pin: ImagePin
