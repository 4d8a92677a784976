"""Write the deadline files that the watchdog reads, and start the watchdog.

The files are in memory, so that a full or slow disk cannot cost a lease. Each records the boot ID, since nothing from
an earlier boot can still run. All calls are fast except `ensure_watchdog`, which may start a process: call it from a
worker thread.
"""

import contextlib
import fcntl
import json
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from node.workloads.singletons import watchdog
from orca.errors import NotAvailableError
from orca.host.atomic_files import replace_file
from orca.model.ids import AllocationId
from orca.model.units import Instant

LOG_BYTES_MAX: Final = 1_000_000
WATCHDOG_START_S: Final = 10.0


class Deadlines:
    """The deadline files in `directory`. The watchdog uses `engine` and kills only containers with all `labels`."""

    def __init__(self, directory: Path, engine: str, labels: tuple[str, ...]) -> None:
        self._directory = directory
        self._engine = engine
        self._labels = labels
        self._boot = watchdog.boot_id()

    def load(self) -> Mapping[AllocationId, Instant]:
        """Return the deadlines written since the host booted. Unreadable files are skipped, as the watchdog does."""
        found: dict[AllocationId, Instant] = {}
        for path in sorted(self._directory.glob(f"*{watchdog.SUFFIX}")):
            at_s = watchdog.read_deadline(path, self._boot)
            if at_s is not None:
                found[AllocationId(path.name.removesuffix(watchdog.SUFFIX))] = Instant(at_s)
        return found

    def extend(self, allocation: AllocationId, until: Instant) -> None:
        """Set the time by which `allocation` must be dead. Raises NotAvailableError."""
        path = self._path(allocation)
        content = json.dumps({"boot": self._boot, "until_s": until}).encode()
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            replace_file(path, content, is_synced=False, draft_name=f".{path.name}.new")
        except OSError as error:
            raise NotAvailableError(f"cannot write the lease deadline in {self._directory}: {error}") from error

    def forget(self, allocation: AllocationId) -> None:
        """Delete the deadline of a stopped allocation."""
        self._path(allocation).unlink(missing_ok=True)

    def _path(self, allocation: AllocationId) -> Path:
        return self._directory / f"{allocation}{watchdog.SUFFIX}"

    def ensure_watchdog(self) -> None:
        """Start the watchdog unless it is running. Blocks. Raises NotAvailableError."""
        try:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            with (self._directory / watchdog.LOCK).open("a") as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    return  # already running
                fcntl.flock(lock, fcntl.LOCK_UN)
            self._start()
        except (OSError, subprocess.SubprocessError) as error:
            raise NotAvailableError(f"cannot start the singleton watchdog: {error}") from error

    def _start(self) -> None:
        log = self._directory / "guard.log"
        with contextlib.suppress(OSError):
            if log.stat().st_size > LOG_BYTES_MAX:
                log.unlink()
        command = [sys.executable, "-I", "-S", watchdog.__file__, str(self._directory), self._engine, *self._labels]
        with log.open("ab") as output:
            started = subprocess.Popen(  # noqa: S603 - our own program
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=output,
                cwd="/",
                start_new_session=True,
                env={"PATH": os.environ.get("PATH", "")},
            )
        assert started.stdout is not None, "stdout is a pipe"
        with started.stdout as words:
            said = words.readline()  # a line once it holds the lock, EOF if it exited
        started.wait(WATCHDOG_START_S)
        if not said:
            raise NotAvailableError(f"the singleton watchdog exited immediately; see {log}")
