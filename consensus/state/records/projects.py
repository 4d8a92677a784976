"""Records of what limits and orders the deploys of a project."""

from consensus.state.records.base import Record
from orca.model.ids import ProjectName
from orca.model.units import WallMs


class LockRecord(Record, frozen=True, kw_only=True):
    """A deploy lock on `project`. A deploy must present `id` to proceed."""

    id: str
    project: ProjectName
    holder: str
    since_ms: WallMs
    origin: str = ""
    note: str = ""
    expires_at_ms: WallMs | None = None


class DeployMark(Record, frozen=True, kw_only=True):
    """The latest `action` on a service, project or secret, and the log index at which it started."""

    ticket: int
    action: str
    actor: str = ""


class QuotaRecord(Record, frozen=True, kw_only=True):
    """Limits on the total resources of `project`; None means unlimited."""

    project: ProjectName
    cpu_milli: int | None = None
    memory_bytes: int | None = None
    copies: int | None = None
