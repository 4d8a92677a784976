"""Find OOM kills of containers in the kernel log.

On cgroup v2, Docker learns of an OOM kill by watching the container's cgroup, which exists only while the container
runs. When it misses the kill, it sends no `oom` event and leaves `OOMKilled` false. The kernel log still names the
victim's cgroup, and that name contains the container's ID.
"""

import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

KERNEL_LOG: Final = Path("/dev/kmsg")
RECORD_BYTES_MAX: Final = 8192
VICTIMS_MAX: Final = 1024
_VICTIM: Final = re.compile(rb";oom-kill:.*,task_memcg=[^,]*?([0-9a-f]{64})")


class KernelOomLog:
    """The containers in which the kernel has killed a process. Empty if this process may not read the kernel log."""

    def __init__(self, path: Path = KERNEL_LOG) -> None:
        self._path = path
        self._descriptor: int | None = None
        self._victims: dict[str, None] = {}

    @contextmanager
    def following(self) -> Iterator[None]:
        """Follow the records that the kernel writes from now until the block ends."""
        with ExitStack() as stack:
            with suppress(OSError):
                descriptor = os.open(self._path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
                stack.callback(os.close, descriptor)
                os.lseek(descriptor, 0, os.SEEK_END)
                self._descriptor = descriptor
            try:
                yield
            finally:
                self._descriptor = None

    def has_killed(self, container: str) -> bool:
        """Return whether the kernel has killed a process of `container` since `forget` was last called for it."""
        self._read()
        return container in self._victims

    def forget(self, container: str) -> None:
        """Discard the kills in `container` so far. A container keeps its ID when it starts again."""
        self._read()
        self._victims.pop(container, None)

    def _read(self) -> None:
        while self._descriptor is not None:
            try:
                record = os.read(self._descriptor, RECORD_BYTES_MAX)
            except BrokenPipeError:
                continue  # Unread records were overwritten; the next read returns the oldest one left.
            except OSError:
                return  # Usually EAGAIN: there is no further record.
            if not record:
                return
            for container in _VICTIM.findall(record):
                self._victims[container.decode()] = None
                if len(self._victims) > VICTIMS_MAX:
                    del self._victims[next(iter(self._victims))]
