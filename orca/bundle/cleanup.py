"""`python -m orca.bundle.cleanup`: delete what the store of the running release no longer needs."""

import os
import re
import shutil
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from orca.bundle.lock import NODE_PLATFORMS
from orca.bundle.own_code import Release
from orca.bundle.parts import engine_part, required_parts

_IN_PROGRESS_S: Final = 3600
"""A younger draft or part may belong to an installation that is still running."""

# $ORCA_RELEASES may name a directory that also has the user's files, so only names that Orca makes are deleted.
_RELEASE: Final = re.compile(r"\d+\.\d+\.\d+[\w.]*-[0-9a-f]{12}")
_PART: Final = re.compile(r"(interpreter|extensions|libraries|engine|orca)-(.+-)?[0-9a-f]{12}\.tar\.gz")
_DRAFT: Final = re.compile(rf"\.draft-([A-Za-z0-9]{{6}}|\d+-{_RELEASE.pattern})")


def remove_unused(own: Path, references: Iterable[str], now: float) -> None:
    """Delete the other releases in the store of the release `own`, and the parts that no release needs.

    The latest other release stays, to go back to. So does each one whose directory appears in one of `references`.
    """
    store = own.parent
    markers = sorted(_files_of_releases(store, "complete"), key=lambda marker: marker.stat().st_mtime)
    others = [marker.parent for marker in markers if marker.parent != own]
    mentioned = "\n".join(references)
    for release in others[:-1]:
        if f"/{release.name}/" not in mentioned:
            # It loses its name first, so that an interruption leaves no half of a release under that name.
            shutil.rmtree(release.rename(store / f".draft-{os.getpid()}-{release.name}"), ignore_errors=True)

    needed = set()
    for part_list in _files_of_releases(store, "parts.txt"):
        needed.update(part_list.read_text().split())
    needed.update(_pinned_parts())
    for path in (*store.glob(".draft-*"), *store.glob("parts/*")):
        if not (_PART.fullmatch(path.name) or _DRAFT.fullmatch(path.name)):
            continue
        if path.name in needed or now - path.stat().st_mtime < _IN_PROGRESS_S:
            continue
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)


def _files_of_releases(store: Path, name: str) -> list[Path]:
    return [path for path in store.glob(f"*/{name}") if _RELEASE.fullmatch(path.parent.name)]


def _pinned_parts() -> Iterator[str]:
    """Yield the parts that this release may send to a server or unpack later."""
    for platform in NODE_PLATFORMS:
        for part in (*required_parts(Release("", {}), platform), engine_part(platform)):
            yield part.file_name


def _references() -> Iterator[str]:
    """Yield the texts that can name a release: the programs that run, such as an old gate, and what would start one."""
    for process in psutil.process_iter(("cmdline", "exe")):
        yield " ".join(process.info["cmdline"] or ())
        yield process.info["exe"] or ""

    yield os.path.realpath("/usr/local/bin/orca")
    user_settings = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    for directory in (Path("/etc/systemd/system"), user_settings / "systemd/user"):
        for unit in (*directory.glob("*.service"), *directory.glob("*.service.d/*.conf")):
            with suppress(OSError):  # a masked unit, or one that only root may read
                yield unit.read_text("utf-8", errors="replace")


if __name__ == "__main__":
    # Another cleanup may be deleting the same files. What is left now goes with the next one.
    with suppress(OSError):
        remove_unused(Path(sys.prefix), _references(), time.time())
