"""Find the files of a commit that a deploy uses. Blocks; call it from a thread."""

import hashlib
import os
import stat
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

from orca.commands.build_context import context_paths, local_paths
from orca.errors import InvalidRequestError
from orca.git.git_checkout import MissingContent
from orca.model.images.build import BuildSpec

_NAMES_SHOWN: Final = 5


def own_files(read: Iterable[Path], mounted: Iterable[Path], builds: Sequence[BuildSpec]) -> set[Path]:
    """Return the real paths that the loader has `read`, and all that is `mounted` or in a build context.

    A path counts even if it does not exist, since the deploy would use it if it did.
    """
    paths = {_real(path) for path in read}
    for build in builds:
        paths.update(map(_real, local_paths(build)))
        paths.update(_real(path.parent) / path.name for path in map(Path, context_paths(build)))
    for root in set(map(_real, mounted)):
        paths.add(root)
        for directory, directories, files in os.walk(root):
            paths.update(Path(directory, name) for name in (*directories, *files))
    return paths


def digest_of_files(paths: Collection[Path], tree: Path) -> str:
    """Return a digest of what git stores about the `paths` in `tree`: their names, modes and contents."""
    digest = hashlib.sha256()
    for path in sorted(path for path in paths if path.is_relative_to(tree) and os.path.lexists(path)):
        mode = path.lstat().st_mode
        content = b""
        if stat.S_ISLNK(mode):
            content = os.fsencode(path.readlink())
        elif stat.S_ISREG(mode):
            with path.open("rb") as file:
                content = hashlib.file_digest(file, "sha256").digest()
        facts = (str(path.relative_to(tree)), stat.S_IFMT(mode), mode & stat.S_IXUSR, content)
        digest.update(ascii(facts).encode())
    return digest.hexdigest()


def check_nothing_is_missing(paths: Collection[Path], missing: MissingContent, tree: Path) -> None:
    """Raise InvalidRequestError if one of `paths` is an LFS pointer, or is or lies in an empty submodule."""
    names = [f"the Git LFS file {file.relative_to(tree)}" for file in missing.pointers if file in paths]
    if missing.submodules:
        directories = {parent for path in paths for parent in (path, *path.parents)}
        names += [f"the submodule {one.relative_to(tree)}" for one in missing.submodules if one in directories]
    if not names:
        return

    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    raise InvalidRequestError(
        f"the deploy needs {', '.join(names[:_NAMES_SHOWN])}{more}, which a push does not carry; nothing was changed",
        hint="`orca deploy` and webhooks include them; if an image does not need them, list them in .dockerignore",
    )


def _real(path: Path) -> Path:
    return Path(os.path.realpath(path))
