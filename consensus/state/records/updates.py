"""The record of a project's latest update. It exists since schema 6; `handlers.updates.phases` has its rules.

The fields from `exempt` to `suspended` exist since schema 7.
"""

import msgspec

from consensus.state.commands.services_and_plans import PutServices
from consensus.state.commands.updates import ControlStage
from consensus.state.records.base import Record
from consensus.state.records.restores import ServiceGoal
from consensus.state.records.services import RevisionRecord
from orca.model.ids import ProjectName, ServiceId, SpecRevision
from orca.model.units import WallMs
from orca.model.updates.findings import Findings
from orca.model.updates.progress import UpdatePhase


class UpdateRecord(Record, frozen=True, kw_only=True):
    """An update, which has been in its `phase` since `phase_at_ms`."""

    id: str
    project: ProjectName
    actor: str
    phase: UpdatePhase
    began_at_ms: WallMs
    phase_at_ms: WallMs
    preview: ProjectName
    """The project in which it is rehearsed."""
    check: tuple[str, ...]
    downtime_s: float
    has_data: bool
    """Whether the project has volumes. If not, clients never wait, and the release is an ordinary rollout."""
    release: PutServices | None = None
    """The deploy, until the update ends."""
    images: dict[ServiceId, str] = msgspec.field(default_factory=dict)
    """The new digest of each service whose image changes."""
    is_images_only: bool = False
    """Whether the release changes nothing else."""
    exempt: tuple[str, ...] = ()
    budget_bytes: int | None = None
    allows_outgoing: bool = False
    unchanged: tuple[ServiceId, ...] = ()
    """The services whose containers a plain deploy of the release would keep."""
    control: ControlStage | None = None
    """None if the project has no data, or the update began before schema 7. The control then starts only once."""
    suspended: tuple[ServiceId, ...] = ()
    """The services whose replicas must not run now, but keep their containers."""

    before: dict[ServiceId, ServiceGoal] = msgspec.field(default_factory=dict)
    """What the services return to."""
    baseline: Findings = Findings()
    """What the checks found with the earlier release."""
    rehearsal: str = ""
    rehearsal_s: float = 0.0
    shut_at_ms: WallMs | None = None
    is_deployed: bool = False
    ownership: str = ""
    """The pool's group and epoch when the release was deployed."""
    failure: str = ""
    is_release_at_fault: bool = False
    """Whether the `failure` counts against the release. It does not if a node was lost meanwhile, for example."""

    @property
    def pending_revisions(self) -> list[RevisionRecord]:
        """The specs of the release as revisions without a number, so that their images and files are kept."""
        entries = () if self.release is None else self.release.entries
        return [
            RevisionRecord(
                revision=SpecRevision(0), spec=entry.spec, template=entry.template, at_ms=self.began_at_ms, cause=""
            )
            for entry in entries
        ]

    @property
    def is_shut(self) -> bool:
        """Whether no client may reach the project."""
        return self.has_data and self.phase.affects_production
