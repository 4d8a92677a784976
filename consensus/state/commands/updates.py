"""Commands about the update of a project."""

from typing import ClassVar, TypeAlias

import msgspec

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.commands.services_and_plans import PutServices
from orca.model.ids import ProjectName, ServiceId
from orca.model.updates.findings import Findings
from orca.model.updates.progress import UpdatePhase


class BeginUpdate(Change, frozen=True, kw_only=True, tag="begin_update"):
    """Begin the update that its request ID names. The fields are those of `UpdateRecord`."""

    since: ClassVar[int] = 6

    project: ProjectName
    release: PutServices
    preview: ProjectName
    check: tuple[str, ...]
    downtime_s: float
    has_data: bool
    images: dict[ServiceId, str] = msgspec.field(default_factory=dict)
    is_images_only: bool = False


class ReportUpdate(SystemCommand, frozen=True, kw_only=True, tag="report_update"):
    """The work of `phase` is done, or has ended in a `failure`. The other fields are those of `UpdateRecord`.

    While the data is being kept, it either `stops` more services, or reports that all have stopped.
    """

    since: ClassVar[int] = 6

    project: ProjectName
    update: str
    phase: UpdatePhase
    stops: tuple[ServiceId, ...] = ()
    baseline: Findings | None = None
    rehearsal: str = ""
    rehearsal_s: float = 0.0
    failure: str = ""
    is_release_at_fault: bool = False


UpdateCommand: TypeAlias = BeginUpdate | ReportUpdate
