"""A writer whose files show whether a copy of them is of one instant."""

import mmap
import os
from contextlib import suppress

import trio

from tests.support.file_operations import KIB, fallocate, opened, toggle_flag, write_at, write_directly

BLOCK = 4 * KIB
NUMBER_BYTES = 8


def _encoded(step):
    return step.to_bytes(NUMBER_BYTES, "little")


def _number_in(data):
    return int.from_bytes(data[:NUMBER_BYTES], "little")


class CountingWriter:
    """Takes numbered steps, each of which stores its number in one of several ways.

    A copy is of one instant if each way has the number of its last step up to the highest number in the copy.
    """

    WAYS = ("mapped", "buffered", "direct", "synced", "inline", "compressed", "reserved", "appended", "renamed", "new")

    def __init__(self, directory, rng):
        self.directory, self._rng = directory, rng
        self.finished = 0
        """The number of the last step that has returned."""
        self._ways = []
        """The way of each step that has begun."""

        directory.mkdir()
        for name in ("mapped", "buffered", "direct", "synced"):
            (directory / name).write_bytes(bytes(2 * BLOCK))
        for name in ("inline", "compressed", "reserved", "appended", "renamed-0", "new"):
            (directory / name).touch()
        with suppress(OSError):  # btrfs compresses only files with checksums
            toggle_flag(directory / "compressed", "c")
        (directory / "compressed").write_bytes(bytes(8 * BLOCK))
        fallocate(directory / "reserved", "allocate", 0, 2 * BLOCK)
        with opened(directory / "mapped", os.O_RDWR) as file:
            self._pages = mmap.mmap(file, 0)

    def close(self):
        self._pages.close()

    async def write(self, steps, within_s):
        """Take steps at random moments."""
        for _ in range(steps):
            await trio.sleep(self._rng.uniform(0, 2 * within_s / steps))
            await trio.to_thread.run_sync(self.take_step, self._rng.choice(self.WAYS))

    def take_step(self, way):
        self._ways.append(way)
        self._store(way, len(self._ways))
        self.finished = len(self._ways)

    def _store(self, way, step):
        path = self.directory / way
        match way:
            case "mapped":
                with memoryview(self._pages).cast("Q") as numbers:
                    numbers[0] = step  # one store, which writeback cannot see half of
            case "direct":
                write_directly(path, 0, _encoded(step).ljust(BLOCK))
            case "synced":
                with opened(path, os.O_WRONLY | os.O_SYNC) as file:
                    os.write(file, _encoded(step))
            case "compressed":
                write_at(path, 0, _encoded(step).ljust(4 * BLOCK))
            case "appended":
                write_at(path, path.stat().st_size, _encoded(step))
            case "renamed":
                next(self.directory.glob("renamed-*")).rename(self.directory / f"renamed-{step}")
            case "new":
                (self.directory / "draft").write_bytes(_encoded(step))
                (self.directory / "draft").rename(path)
            case _:
                write_at(path, 0, _encoded(step))

    def instant_of(self, copy):
        """Return the last step in a copy of the directory, and assert that it has all earlier ones."""
        found = {way: _number_in((copy / way).read_bytes()) for way in self.WAYS if way != "renamed"}
        (renamed,) = copy.glob("renamed-*")
        found["renamed"] = int(renamed.name.removeprefix("renamed-"))
        log = (copy / "appended").read_bytes()
        found["appended"] = _number_in(log[-NUMBER_BYTES:])

        instant = max(found.values())
        steps = list(enumerate(self._ways[:instant], start=1))
        assert found == dict.fromkeys(self.WAYS, 0) | {way: step for step, way in steps}
        assert log == b"".join(_encoded(step) for step, way in steps if way == "appended")
        return instant
