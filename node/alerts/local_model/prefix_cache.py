"""Name and expire the files that hold evaluated prompt prefixes."""

import hashlib
import shutil
from pathlib import Path
from typing import Final

FILES_MAX: Final = 4
"""One for each of the three prompts, and the one that is being written."""
FREE_BYTES_MIN: Final = 2 << 30
"""Nothing is stored on a disk with less space, since a file takes up to 150 MB."""


class PrefixCache:
    """The files in `directory` that belong to one model file and one `engine_version`."""

    def __init__(self, directory: Path, model: Path, engine_version: str) -> None:
        self._directory = directory
        file = model.stat()
        self._identity = f"{model}\0{file.st_size}\0{file.st_mtime_ns}\0{engine_version}\0"

    def path(self, prefix: str) -> Path:
        """Return the file for `prefix`, which may not exist."""
        return self._directory / hashlib.sha256((self._identity + prefix).encode()).hexdigest()[:32]

    def make_room(self) -> bool:
        """Remove the oldest files, and return whether another may be written."""
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            for old in sorted(self._directory.iterdir(), key=lambda one: -one.stat().st_mtime_ns)[FILES_MAX - 1 :]:
                old.unlink()
            return shutil.disk_usage(self._directory).free >= FREE_BYTES_MIN
        except OSError:
            return False
