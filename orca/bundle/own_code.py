"""The files of the running Orca, which are the same on every platform, and the name of their release."""

import hashlib
from pathlib import Path
from typing import Final, NamedTuple

from orca.build_commit import COMMIT_FILE, commit
from orca.bundle.archive import Archive
from orca.bundle.lock import SITE_PACKAGES
from orca.errors import InvalidRequestError
from orca.version import VERSION

PACKAGES: Final = ("orca", "gossip", "consensus", "node")
_ROOT: Final = Path(__file__).parents[2]
_SUFFIXES: Final = frozenset(
    {".py", ".sh", ".css", ".html", ".js", ".json", ".md", ".svg", ".toml", ".wasm", ".wat", ".yaml", ".yml", ".conf"}
)
_NAMES: Final = frozenset({"Dockerfile", "requirements.txt", "manual.zip"})
"""With `_SUFFIXES`, what a wheel contains. A checkout may have other files, such as an example's `.env`."""
_PROGRAMS: Final = {"orca": "orca", "git-remote-orca": "orca.cli.git_remote_helper"}
_PROGRAM: Final = '#!/bin/sh\nprogram=$(readlink -f "$0")\nexec "${{program%/*}}/python" -I -m {module} "$@"\n'


class Release(NamedTuple):
    """A build of Orca. `name` is its version and a hash of `files`, which include the pins of all other parts."""

    name: str
    files: dict[str, bytes]


def pack_release(root: Path = _ROOT) -> Release:
    """Read the packages below `root`: a checkout or `site-packages`. Raises InvalidRequestError."""
    files = {COMMIT_FILE: f"{commit()}\n".encode()}
    try:
        for package in PACKAGES:
            for path in (root / package).rglob("*"):
                if _is_shipped(path.relative_to(root)):
                    files[path.relative_to(root).as_posix()] = path.read_bytes()
    except OSError as error:
        raise InvalidRequestError(
            f"cannot read {error.filename}: {error.strerror}", hint="install Orca on this machine again"
        ) from error

    digest = hashlib.sha256()
    for name, content in sorted(files.items()):
        digest.update(b"%s\0%d\0%s" % (name.encode(), len(content), content))
    return Release(f"{VERSION}-{digest.hexdigest()[:12]}", files)


def add_own_code(release: Release, archive: Archive) -> None:
    """Add Orca's packages and its programs."""
    for name, content in sorted(release.files.items()):
        archive.add(f"{SITE_PACKAGES}/{name}", content)
    for name, module in _PROGRAMS.items():
        archive.add(f"bin/{name}", _PROGRAM.format(module=module).encode(), is_program=True)


def _is_shipped(path: Path) -> bool:
    is_hidden = any(part.startswith(".") for part in path.parts)
    return not is_hidden and (path.suffix in _SUFFIXES or path.name in _NAMES)
