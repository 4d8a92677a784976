"""Commands about the tags that a project follows."""

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.records.following import TagRecord
from orca.model.ids import ProjectName, ServiceId


class RecordTags(SystemCommand, frozen=True, kw_only=True, tag="record_tags"):
    """Store the results of a check. One that `is_requested` by a user also ends the pause after a setback."""

    project: ProjectName
    tags: dict[ServiceId, TagRecord]
    is_requested: bool = False
    setback: str = ""
    """Why the update that was due could not begin."""


class SkipImages(Change, frozen=True, kw_only=True, tag="skip_images"):
    """Refuse the pending images of a project."""

    project: ProjectName


FollowingCommand = RecordTags | SkipImages
