"""Report the progress of a download in plain lines, for a log or an SSH session in which no bar can be drawn."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from orca.model.units import format_bytes


@contextmanager
def reporting_growth(folder: Path, report: Callable[[str], None], interval_s: float = 10) -> Iterator[None]:
    """Say at each interval how much has been written to `folder`, which covers both downloading and converting."""
    is_done = threading.Event()
    bytes_before = _used_bytes(folder)

    def watch() -> None:
        while not is_done.wait(interval_s):
            written_bytes = max(0, _used_bytes(folder) - bytes_before)
            report(f"{format_bytes(written_bytes)} written so far")

    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


def _used_bytes(folder: Path) -> int:
    """Count allocated blocks, because a parallel download gives a file its full length early."""
    total = 0
    with suppress(OSError):  # the download renames and removes its files
        for path in folder.rglob("*"):
            total += 512 * path.stat().st_blocks
    return total
