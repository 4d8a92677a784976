"""News for the notification channels that is no alert. No I/O."""

import msgspec

from orca.model.events import Severity
from orca.model.ids import ChannelName, ProjectName
from orca.model.units import WallMs


class Announcement(msgspec.Struct, frozen=True, kw_only=True):
    """News of a project, or for one `channel`. A `topic` is sent again only with a later `at_ms`."""

    topic: str
    at_ms: WallMs
    title: str
    text: str
    project: ProjectName | None = None
    channel: ChannelName | None = None
    severity: Severity = Severity.INFO
