"""A service as text that can be edited and deployed again."""

import msgspec

from orca.model.ids import SpecRevision
from orca.model.observation import Observation


class ServiceExportReply(msgspec.Struct, frozen=True, kw_only=True):
    """The spec of `revision` as a body for `POST /v1/deploys`. It names secrets, and never has their values.

    `text` is a service file, or JSON if a file cannot express the fields in `inexact`. `media_type` says which.
    """

    observation: Observation
    revision: SpecRevision
    media_type: str
    text: str
    inexact: tuple[str, ...] = ()
