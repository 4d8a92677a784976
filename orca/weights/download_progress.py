"""Report the progress of a download in plain lines, which also work in a log and over SSH."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from orca.model.units import format_bytes


@contextmanager
def reporting_progress(
    files: Sequence[Path], total_bytes: int, report: Callable[[str], None], interval_s: float = 10
) -> Iterator[None]:
    """Say at each interval how much of `total_bytes` the `files` have. They may not exist yet."""
    is_done = threading.Event()

    def progress() -> str:
        written_bytes = sum(file.stat().st_size for file in files if file.exists())
        return f"{format_bytes(written_bytes)} of {format_bytes(total_bytes)}"

    def watch() -> None:
        while not is_done.wait(interval_s):
            report(f"downloaded {progress()}")

    if any(file.exists() for file in files):
        report(f"resuming at {progress()}")
    thread = threading.Thread(target=watch, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()
