"""How far the running backup or verification is. Only its node knows, so that progress costs no log entries. No I/O."""

from collections.abc import Generator
from contextlib import contextmanager

from msgspec.structs import replace

from orca.model.backups.repository import WorkView
from orca.model.units import WallMs


class Progress:
    """`view` is None between two pieces of work. They cannot overlap, because each needs the runner's turn."""

    def __init__(self) -> None:
        self.view: WorkView | None = None

    @contextmanager
    def tracking(self, activity: str, now_ms: WallMs) -> Generator[None]:
        """Report `activity` for the duration of the block."""
        self.view = WorkView(activity=activity, began_at_ms=now_ms)
        try:
            yield
        finally:
            self.view = None

    def expect(self, parts: int) -> None:
        """Set the number of parts."""
        if self.view is not None:
            self.view = replace(self.view, parts=parts)

    def begin(self, subject: str) -> None:
        """Go on to the next part."""
        if self.view is not None:
            self.view = replace(self.view, subject=subject, part=self.view.part + 1)

    def count(self, size_bytes: int) -> None:
        """Add to the data that has been read."""
        if self.view is not None:
            self.view = replace(self.view, read_bytes=self.view.read_bytes + size_bytes)
