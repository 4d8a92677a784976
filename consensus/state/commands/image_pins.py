"""Commands about the images of revisions."""

from typing import ClassVar

from consensus.state.commands.base import SystemCommand
from consensus.state.schema_gates import SchemaGate
from orca.model.ids import ServiceId
from orca.model.image_pin import ImagePin


class PinImage(SystemCommand, frozen=True, kw_only=True, tag="pin_image"):
    """Record in place which image the revisions of `service` with this `template` run.

    A revision that has a digest keeps it: only a pin with the same digest updates its other fields.
    """

    since: ClassVar[int] = SchemaGate.IMAGE_PINS

    service: ServiceId
    template: str
    pin: ImagePin
