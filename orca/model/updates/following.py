"""The images that the cluster follows, as the API shows them."""

import msgspec

from orca.model.ids import RequestId, ServiceId
from orca.model.open_enum import OpenEnum
from orca.model.units import WallMs
from orca.model.updates.progress import UpdateView


class ImageState(OpenEnum):
    """What is known about the tag of a service. A refused image has failed, or was rolled back or skipped."""

    UNCHANGED = "unchanged"
    PENDING = "pending"
    UPDATING = "updating"
    REFUSED = "refused"
    NOT_CHECKED = "not_checked"
    NOT_FOLLOWED = "not_followed"


class FollowedImage(msgspec.Struct, frozen=True, kw_only=True):
    """The image of a service that has `updates`. It runs `digest`, and `text` explains the `state`."""

    service: ServiceId
    image: str
    mode: str
    state: ImageState
    text: str
    digest: str
    new_digest: str = ""
    checked_at_ms: WallMs | None = None
    due_at_ms: WallMs | None = None


class UpdatesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The followed images, and the latest update of each project."""

    images: tuple[FollowedImage, ...]
    updates: tuple[UpdateView, ...]


class ApplyImagesRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Begins an update to the pending images at once. With `retry`, it includes the refused ones."""

    request_id: RequestId | None = None
    retry: bool = False
