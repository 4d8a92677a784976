"""The record of the tags that a project follows. It exists since schema 6; `handlers.following` has its rules."""

import msgspec

from consensus.state.records.base import Record
from orca.model.ids import ServiceId, TokenId
from orca.model.images.pins import ImagePin
from orca.model.units import WallMs


class NewImage(Record, frozen=True, kw_only=True):
    """An image that a service could run. It may have replaced others, the first of them seen at `behind_since_ms`."""

    pin: ImagePin
    seen_at_ms: WallMs
    behind_since_ms: WallMs
    running_version: str = ""
    """The version of the image that it would replace, if both have one. Since schema 7."""


NewImages = dict[ServiceId, NewImage]


class TagRecord(Record, frozen=True, kw_only=True):
    """The last check of the name `image`, made while its service ran the digest `running`.

    If it failed with a `problem`, the other fields are those of the check before.
    """

    image: str
    running: str
    checked_at_ms: WallMs
    problem: str = ""
    latest: ImagePin | None = None
    """What the tag refers to. It may differ from `running` only for a platform that the cluster lacks."""
    new: NewImage | None = None

    failures: int = 0
    """How many checks in a row have failed, and from when that is worth a notice. Since schema 7."""
    failing_at_ms: WallMs | None = None


class RefusedImage(Record, frozen=True, kw_only=True):
    """An image that has failed, or was rolled back or skipped."""

    pin: ImagePin
    reason: str


class FollowedProject(Record, frozen=True, kw_only=True):
    """A project with `updates`, which `actor` turned on. `token` tells its token from a later one of the same name."""

    actor: str
    token: TokenId | None = None
    tags: dict[ServiceId, TagRecord] = msgspec.field(default_factory=dict)
    refused: tuple[RefusedImage, ...] = ()

    setbacks: int = 0
    """How often in a row an update came to nothing through no fault of its images. `setback` is the last reason."""
    setback: str = ""
    setback_at_ms: WallMs = WallMs(0)
    settled_update: str = ""
    """The ID of the last update whose outcome is recorded here."""

    def refusal(self, pin: ImagePin) -> str:
        """Return why the image is refused, under this digest or another; empty if it is not."""
        for image in reversed(self.refused):
            if image.pin.digest == pin.digest or (pin.fingerprint and image.pin.fingerprint == pin.fingerprint):
                return image.reason
        return ""
