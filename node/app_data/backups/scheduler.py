"""Run the backups that are due. Each destination has its own task, so one that fails or hangs stops no other."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Protocol

import structlog
import trio

from node.app_data.backups.schedule import RETRY_MS, Job, is_due
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.monitoring.doctor import Finding
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.backup")
POLL_S: Final = 20.0
QUICK_POLL_S: Final = 0.5
PAUSE: Final = Backoff(first_s=5.0, max_s=RETRY_MS / 1000)
"""The pause after a round that failed. It doubles up to the retry interval of backups."""


class Destination(Protocol):
    """A place for backups, as one node sees it."""

    def poll_s(self) -> float | None:
        """Return the wait before the next round; None while the destination is not in use."""

    def jobs(self) -> list[Job]:
        """Return the jobs that this node may run now."""

    async def back_up(self, job: Job, /) -> None:
        """Claim a job, run it unless another node has, and record the result. Raises OrcaError if it fails."""

    async def maintain(self) -> bool:
        """Do the work that is not a backup. Return whether jobs may have become due. Raises OrcaError."""

    async def check(self) -> list[Finding]:
        """Return the doctor's findings about this node's access to the destination."""


@dataclass(frozen=True)
class BackupScheduler:
    """`changed` is signalled when the state changes. A new value of `circumstances` ends the pause after a failure."""

    clock: Clock
    changed: Wakeup
    circumstances: Callable[[], object]

    async def run(self, destination: Destination) -> None:
        """Run until cancelled."""
        failures = 0
        while True:
            if (poll_s := destination.poll_s()) is None:
                await self.changed.wait(self.changed.count)
                continue
            await trio.sleep(poll_s)
            if not await self.run_due(destination):
                failures = 0
                continue
            before = self.circumstances()
            with trio.move_on_after(PAUSE.delay_s(failures)):
                while self.circumstances() == before:  # noqa: ASYNC110
                    await trio.sleep(PAUSE.first_s)
            failures += 1

    async def run_due(self, destination: Destination) -> bool:
        """Run one round of the work that is due. Return whether any of it failed."""
        has_failed = False
        for job in destination.jobs():
            try:
                if is_due(job, self.clock.wall()):
                    await destination.back_up(job)
            except OrcaError as error:
                _log.info("backup postponed", reason=error.message)
                has_failed = True
        try:
            return has_failed or (await destination.maintain() and await self.run_due(destination))
        except OrcaError as error:
            _log.info("work on a backup destination postponed", reason=error.message)
            return True
