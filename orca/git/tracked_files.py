"""Ask git which files it tracks. Blocks; call it from a thread.

A deploy takes tracked files from the checkout or commit, and the project remembers the others. Outside a repository
every file but the env files counts as tracked.
"""

import os
import subprocess
import tempfile
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from orca.errors import InvalidRequestError
from orca.host.child_processes import last_line

_GIT_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True)
class _Index:
    """The paths of a repository's tracked `files`, and of the `directories` that have any."""

    files: frozenset[str]
    directories: frozenset[str]


class TrackedFiles:
    """What is tracked, for one deploy. Git is asked once for each repository.

    `commit` is the tree that a push or webhook has checked out, which holds only tracked files.
    """

    def __init__(self, commit: Path | None = None) -> None:
        self._commit = commit
        self._repositories: dict[Path, Path | None] = {}
        self._indexes: dict[Path, _Index] = {}
        self._real_path = cache(os.path.realpath)

    @property
    def is_commit(self) -> bool:
        """Whether the files are those of a push or webhook."""
        return self._commit is not None

    def is_tracked(self, path: Path, *, is_env_file: bool = False) -> bool:
        """Return whether `path` is a tracked file or link, or a directory that has one. Raises InvalidRequestError.

        In a checkout, a file that is deleted stays tracked until the deletion is staged.
        """
        if self._commit is not None:
            return os.path.lexists(path)

        path = self._without_links(path)
        repository = self.repository_of(path)
        if repository is None:
            return os.path.lexists(path) and not (is_env_file or has_env_file_name(path))
        index = self._index_of(repository)
        return str(path) in index.files or str(path) in index.directories

    def files_below(self, path: Path) -> set[tuple[str, ...]] | None:
        """Return the tracked files at or below `path`, relative to it; None for a commit and outside a repository.

        `path` has no links. The files of a repository that merely lies below it are not tracked, unless that is a
        submodule. Raises InvalidRequestError.
        """
        repository = self.repository_of(path)
        if repository is None:
            return None
        files = self._index_of(repository).files
        if str(path) in files:
            return {()}
        prefix = f"{path}/"
        return {tuple(file.removeprefix(prefix).split("/")) for file in files if file.startswith(prefix)}

    def ignored(self, root: Path, paths: Collection[Path]) -> list[Path]:
        """Return those of `paths` that a `.gitignore` file excludes. They need not exist.

        All are at or below `root`, which has no links. Raises InvalidRequestError.
        """
        top = self._commit or self.repository_of(root)
        if top is None or not paths:
            return []
        # An empty repository has no index and no settings, so a checkout and a commit give the same result.
        with tempfile.TemporaryDirectory() as empty:
            _run_git(top, "init", "--quiet", "--bare", "--template=", empty)
            options = (f"--git-dir={empty}", "--work-tree=.", "-c", f"core.excludesFile={os.devnull}")
            names = [f"./{os.path.relpath(path, top)}" for path in paths if self._without_links(path) == path]
            words = ("check-ignore", "--no-index", "-z", "--stdin")
            return [top / name for name in _run_git(top, *options, *words, names=names)]

    def repository_of(self, path: Path) -> Path | None:
        """Return the top directory of the checkout that `path` is in, if any. `path` has no links."""
        if self._commit is not None:
            return None
        # Git itself is not asked, because a git that is missing or refuses would look like no repository.
        if path not in self._repositories:
            if _is_checkout(path):
                self._repositories[path] = path
            else:
                self._repositories[path] = None if path == path.parent else self.repository_of(path.parent)
        return self._repositories[path]

    def _without_links(self, path: Path) -> Path:
        """Resolve the directories of `path`. Git tracks a link itself, and not what it points to."""
        directory, name = os.path.split(os.path.abspath(path))  # noqa: PTH100 - `absolute` would keep `..`
        return Path(self._real_path(directory), name)

    def _index_of(self, repository: Path) -> _Index:
        if repository not in self._indexes:
            names = _run_git(repository, "ls-files", "-z", "--cached", "--recurse-submodules")
            files = frozenset(f"{repository}/{name}" for name in names)
            directories = {str(repository)}
            for file in files:
                directory = file.rpartition("/")[0]
                while directory not in directories:
                    directories.add(directory)
                    directory = directory.rpartition("/")[0]
            self._indexes[repository] = _Index(files, frozenset(directories))
        return self._indexes[repository]


def has_env_file_name(path: Path) -> bool:
    """Return whether `path` is an env file even if no service file names it as one."""
    return path.name == ".env"


def _is_checkout(directory: Path) -> bool:
    """`.git` is a file in a worktree or submodule. An empty directory of that name is no repository to git."""
    marker = directory / ".git"
    if os.path.isdir(marker):  # noqa: PTH112 - never raises
        return os.path.lexists(marker / "HEAD") or not os.access(marker, os.X_OK)
    return os.path.lexists(marker)


def _run_git(repository: Path, *words: str, names: Sequence[str] = ()) -> list[str]:
    """Give git `names` as its input, and return the names that it prints."""
    # In a git hook, these variables would select the repository that runs the hook.
    selectors = {"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_COMMON_DIR"}
    environ = {name: value for name, value in os.environ.items() if name not in selectors}
    command = ["git", "-C", str(repository), *words]
    given = b"".join(os.fsencode(name) + b"\0" for name in names)
    problem = f"cannot tell which files git tracks in {repository}"
    try:
        done = subprocess.run(  # noqa: S603
            command, input=given, env=environ, capture_output=True, timeout=_GIT_TIMEOUT_S, check=False
        )
    except FileNotFoundError as error:
        raise InvalidRequestError(f"{problem}: git is not installed", hint="install git") from error
    except (OSError, subprocess.TimeoutExpired) as error:
        raise InvalidRequestError(f"{problem}: {error}") from error

    found_nothing = done.returncode == 1 and "check-ignore" in words
    if done.returncode and not found_nothing:
        lines = done.stderr.decode(errors="replace").splitlines()
        reason = next((line for line in lines if line.startswith("fatal: ")), last_line(done.stderr))
        hint = "run `git status` there as this user, and correct what it reports"
        raise InvalidRequestError(f"{problem}: {reason.removeprefix('fatal: ')}", hint=hint)
    return [os.fsdecode(name) for name in done.stdout.split(b"\0") if name]
