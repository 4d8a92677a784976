"""Commands about deploy locks."""

from consensus.state.commands.base import Change
from orca.model.ids import ProjectName
from orca.model.units import WallMs


class AcquireLock(Change, frozen=True, kw_only=True, tag="acquire_lock"):
    """Lock `projects` atomically, so that only deploys that name this lock can change them.

    The lock's ID is this command's `request_id`.
    """

    projects: tuple[ProjectName, ...]
    note: str = ""
    expires_at_ms: WallMs | None = None


class ReleaseLock(Change, frozen=True, kw_only=True, tag="release_lock"):
    """Release the project's lock. If `lock` is set, it must be the one currently held."""

    project: ProjectName
    lock: str = ""


LockCommand = AcquireLock | ReleaseLock
