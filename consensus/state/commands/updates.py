"""Commands about the update of a project."""

import enum
from typing import ClassVar

import msgspec

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.commands.services_and_plans import PutServices
from orca.model.ids import ProjectName, ServiceId
from orca.model.updates.findings import Findings
from orca.model.updates.progress import UpdatePhase


class ControlStage(enum.Enum):
    """How far the control is. It stops and starts once, so that it shows what any release does to the data then."""

    SURVEYING = "surveying"
    FIRST_RUN = "first_run"
    STOPPING = "stopping"
    SECOND_RUN = "second_run"


class BeginUpdate(Change, frozen=True, kw_only=True, tag="begin_update"):
    """Begin the update that its request ID names. The fields are those of `UpdateRecord`."""

    fields_since: ClassVar[dict[str, int]] = dict.fromkeys(
        ("exempt", "budget_bytes", "allows_outgoing", "unchanged", "control"), 7
    )

    project: ProjectName
    release: PutServices
    preview: ProjectName
    check: tuple[str, ...]
    downtime_s: float
    has_data: bool
    images: dict[ServiceId, str] = msgspec.field(default_factory=dict)
    is_images_only: bool = False
    exempt: tuple[str, ...] = ()
    budget_bytes: int | None = None
    allows_outgoing: bool = False
    unchanged: tuple[ServiceId, ...] = ()
    control: ControlStage | None = None


class ReportUpdate(SystemCommand, frozen=True, kw_only=True, tag="report_update"):
    """The work of `phase` is done, or has ended in a `failure`. The other fields are those of `UpdateRecord`.

    The phase goes on if the report only `stops` or `resumes` services, or takes the `control` to its next stage.
    """

    project: ProjectName
    update: str
    phase: UpdatePhase
    stops: tuple[ServiceId, ...] = ()
    resumes: tuple[ServiceId, ...] = ()
    control: ControlStage | None = None
    baseline: Findings | None = None
    rehearsal: str = ""
    rehearsal_s: float = 0.0
    failure: str = ""
    is_release_at_fault: bool = False
    excuse: str = ""
    """Why the release was not at fault after all, which the return of the earlier one has shown."""


UpdateCommand = BeginUpdate | ReportUpdate
