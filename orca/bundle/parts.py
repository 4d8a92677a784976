"""Name the parts of a release, and find or assemble their archives."""

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from orca.bundle.archive import Archive, is_intact, writing_archive
from orca.bundle.engine import COMPILE_TIME, add_engine
from orca.bundle.interpreter import add_interpreter
from orca.bundle.lock import NODE_PLATFORMS, fingerprint, read_lock
from orca.bundle.own_code import Release, add_own_code
from orca.bundle.wheels import add_wheels
from orca.errors import NotAvailableError

_PART_LIST: Final = "parts.txt"
"""A release has this file, with the names of its parts."""
_BUILDS_KEPT: Final = 5


class Part(NamedTuple):
    """One archive of a release. `work` tells the user what assembling it means, unless that takes no time."""

    name: str
    work: str
    add_files: Callable[[Archive], None]

    @property
    def file_name(self) -> str:
        """The name of its archive in a store."""
        return f"{self.name}.tar.gz"


def required_parts(release: Release, platform: str) -> list[Part]:
    """Return the parts without which `release` does not run on `platform`."""
    lock = read_lock()
    interpreter, extensions = lock.interpreter[platform], lock.extensions[platform]
    return [
        Part(
            f"interpreter-{platform}-{fingerprint(interpreter, 'interpreter.py', '../host/host_certificates.py')}",
            f"downloading Python for {platform}",
            partial(add_interpreter, platform, interpreter),
        ),
        Part(
            f"extensions-{platform}-{fingerprint(extensions, 'wheels.py')}",
            f"downloading the dependencies for {platform}",
            partial(add_wheels, platform, extensions),
        ),
        Part(
            f"libraries-{fingerprint(lock.libraries, 'wheels.py')}",
            "downloading the dependencies for all platforms",
            partial(add_wheels, NODE_PLATFORMS[0], lock.libraries),
        ),
        Part(f"orca-{release.name}", "", partial(add_own_code, release)),
    ]


def engine_part(platform: str) -> Part:
    """Return the part with llama.cpp, for one of `NODE_PLATFORMS`."""
    lock = read_lock()
    return Part(
        f"engine-{platform}-{fingerprint(lock.engine | lock.compiler, 'engine.py', 'engine_loader.py')}",
        f"compiling llama.cpp for {platform}, which takes {COMPILE_TIME}",
        partial(add_engine, platform, lock.engine, lock.compiler),
    )


def cache_dir() -> Path:
    """Return the directory that keeps the parts which this user has assembled."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "orca" / "parts"


def is_at_hand(part: Part) -> bool:
    """Return whether this machine has an archive of `part`."""
    return any(path.exists() for path in _places(part))


def obtain(part: Part, announce: Callable[[str], None]) -> Path:
    """Return the archive of `part`. If no intact one is at hand, announce that and assemble it. Raises OrcaError."""
    for path in _places(part):
        if is_intact(path):
            return path

    path = cache_dir() / part.file_name
    if part.work:
        announce(f"{part.work}; the result is kept in {path.parent}")
    try:
        with writing_archive(path) as archive:
            part.add_files(archive)
        _remove_earlier_builds(path)
    except OSError as error:
        raise NotAvailableError(
            f"cannot assemble {path}: {error.strerror or error}",
            hint="free some space on this machine, or set $XDG_CACHE_HOME to a directory that you can write",
        ) from error
    return path


def _places(part: Part) -> list[Path]:
    places = [cache_dir() / part.file_name]
    if Path(sys.prefix, _PART_LIST).exists():
        # This is an unpacked release, so its store has the parts that it came with.
        places.insert(0, Path(sys.prefix).parent / "parts" / part.file_name)
    return places


def _remove_earlier_builds(path: Path) -> None:
    """Keep only a few builds of a part, because every edit in a checkout makes a new one."""
    kind = path.name.rpartition("-")[0]
    builds = sorted(path.parent.glob(f"{kind}-*.tar.gz"), key=lambda build: build.stat().st_mtime)
    for build in builds[:-_BUILDS_KEPT]:
        build.unlink(missing_ok=True)
