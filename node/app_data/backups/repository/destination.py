"""The repository as a destination of the scheduler: when this node takes it over, verifies it or restores from it."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from consensus.state.records.backup_repository import RepositoryRecord
from node.app_data.backups.job_catalog import is_outdated, repository_job
from node.app_data.backups.repository.restore_plan import may_begin
from node.app_data.backups.repository.restorer import continue_restore
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.schedule import Job, is_due, is_verification_due
from node.app_data.backups.scheduler import POLL_S, QUICK_POLL_S
from orca.errors import NotAvailableError, OrcaError
from orca.model.backups.repository import VerifyRequest
from orca.model.events import Severity
from orca.model.monitoring.doctor import Finding

_OPEN_S: Final = 12.0


@dataclass(frozen=True)
class RepositoryDestination:
    """A `Destination`. `name` is this node's, and `wal_problems` is `WalDriver.problems`."""

    runner: RepositoryRunner
    name: str
    wal_problems: Callable[[], dict[str, str]] = dict

    def poll_s(self) -> float | None:
        """Poll quickly while a user may be waiting for the first backup or for a restore."""
        if (record := self.runner.proposer.state.known_backups.repository) is None:
            return None
        is_first = record.settings.every_ms and record.status.tried_at_ms is None
        return QUICK_POLL_S if is_first or record.restore is not None else POLL_S

    def _own_record(self, *, replaces_failed: bool = True) -> RepositoryRecord | None:
        """Return the repository if this node is its runner, or a member that should take it over."""
        runner, record = self.runner, self.runner.proposer.state.known_backups.repository
        if record is None or record.runner == runner.node:
            return record
        # Another member may reach the repository, or have restic, where the runner has just failed.
        is_vacant = (replaces_failed and record.status.needs_runner) or not runner.is_alive(record.runner)
        return record if is_vacant and not runner.substitutes() else None

    def jobs(self) -> list[Job]:
        """Return the repository's job if this node may write to it."""
        if (record := self._own_record()) is None:
            return []
        return [replace(repository_job(record), is_outdated=is_outdated(self.runner.proposer.state, record))]

    async def back_up(self, _: Job) -> None:
        """Make a backup, unless one was made while this node waited for its turn or caught up."""
        async with self.runner.session() as session:
            if any(is_due(job, session.now_ms()) for job in self.jobs()):
                await self.runner.back_up(session)

    async def maintain(self) -> bool:
        """Replace a runner that has failed, and continue a restore or verify the latest backup."""
        if (record := self._own_record()) is None or not self._needs_session(record):
            return False
        async with self.runner.session() as session:
            if is_restoring := session.record.restore is not None:
                await continue_restore(session)
            elif is_verification_due(session.record, session.now_ms()):
                await self.runner.verify(session, VerifyRequest())
        if self.runner.record.restore is not None:
            raise NotAvailableError("some volumes or images are not restored yet")
        return is_restoring

    def _needs_session(self, record: RepositoryRecord) -> bool:
        runner, now_ms = self.runner, self.runner.proposer.clock.wall()
        if record.runner != runner.node and record.status.needs_runner:
            return True
        if record.restore is not None:
            return may_begin(runner.proposer.state, record.restore, runner.live_nodes(), now_ms)
        return is_verification_due(record, now_ms)

    async def check(self) -> list[Finding]:
        """Open the repository if this node would write to it."""
        if self._own_record(replaces_failed=False) is None or self.runner.secrets.sealers():
            return []
        try:
            await self.runner.restic().check_open(_OPEN_S)
        except OrcaError as error:
            message = f"cannot open the repository: {error.message}"
            fix = "check the storage; `orca backup repository URL` renews the credentials"
            return [Finding(severity=Severity.ERROR, subject=f"backups on {self.name}", message=message, mend=fix)]
        return [
            Finding(severity=Severity.WARNING, subject="backups", message=f"lack the WAL of {volume}: {reason}")
            for volume, reason in self.wal_problems().items()
        ]
