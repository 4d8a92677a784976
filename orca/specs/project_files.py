"""Read the files of one project from its checkout, or from what it remembers. Blocks; call from a thread."""

import posixpath
from collections.abc import Mapping, MutableMapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from orca.errors import InvalidRequestError, NotFoundError
from orca.model.sources.variables import DEFAULT_FILE
from orca.specs.budget import Budget
from orca.specs.env_file import Assignment, evaluate
from orca.specs.local_files import check_inside, env_errors, read_bounded, read_env_text
from orca.specs.named_pipe import read_pipe
from orca.specs.stored_variables import VariableSources, WatchedVariables
from orca.specs.text_decoding import SPEC_BYTES_MAX

MODULE_BYTES_MAX: Final = 256 * 2**20


class _EnvFile(NamedTuple):
    """A file with variables, and the `key` under which its project stores it."""

    path: Path
    key: str


@dataclass(frozen=True)
class ProjectFiles:
    """The files of the project in the directory `base`. Untrusted files may not refer to anything outside `fence`.

    `environment` is the shell's. `env_files` are those of `--env-file`; None if that was not given. `piped` collects
    what was read from named pipes, and `visited` the paths inside the fence that were asked for.
    """

    base: Path
    fence: Path | None
    sources: VariableSources
    budget: Budget
    environment: Mapping[str, str]
    env_files: Sequence[Path] | None
    piped: MutableMapping[Path, bytes]
    visited: set[Path]

    def key(self, directory: Path, path: str) -> str:
        """Return the name under which the project stores a file. It is the same in every checkout."""
        return posixpath.normpath(posixpath.join(posixpath.relpath(directory, self.base), path))

    def key_of(self, file: Path) -> str:
        """Like `key`, for a path from the working directory."""
        return self.key(file.parent.resolve(), file.name)

    def check(self, path: Path) -> None:
        """Raise InvalidRequestError if an untrusted `path` leads outside the fence."""
        if self.fence is not None:
            check_inside(path, self.fence)
            self.visited.add(path)

    def may_read(self, file: Path, key: str) -> bool:
        """Raise InvalidRequestError for a file outside the fence, unless a stored copy stands in for it."""
        try:
            self.check(file)
        except InvalidRequestError:
            if key not in self.sources.stored.files and key not in self.sources.stored.contents:
                raise
            return False
        return True

    def read(self, directory: Path, path: str) -> bytes:
        """Read a file of the checkout that a service refers to. Raises OSError or OrcaError."""
        if not self.may_read(directory / path, self.key(directory, path)):
            raise FileNotFoundError(path)
        return read_bounded(directory / path, MODULE_BYTES_MAX, "a file referenced by a service")

    def variables(self, directory: Path, known: Mapping[str, str] | None = None) -> Mapping[str, str]:
        """Return the project's variables, with those of the `.env` in `directory` or of the files that replace it.

        The variables of a second directory only add to those that are `known` from the first.
        """
        named = self._named_env_files()
        is_disabled = self.environment.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in {"1", "t", "true"}
        files = named
        if not named and self.env_files is None and not is_disabled:
            files = [self._env_file(directory / DEFAULT_FILE)]
        if known is None:
            self.sources.variable_files = tuple(file.key for file in files) or (DEFAULT_FILE,)
        lines = [self._env_lines(file, is_required=bool(named)) for file in files]
        if known is None:
            known = self.sources.overriding(self.environment)

        found: dict[str, str] = {}
        for file, assignments in zip(files, lines, strict=True):
            with env_errors(file.path, self.budget):
                values = evaluate(assignments, WatchedVariables(known, self.sources.asked), found, self.budget)
            found |= {name: value for name, value in values.items() if value is not None}
        return {**found, **known}

    def _named_env_files(self) -> list[_EnvFile]:
        """Return the files that replace `.env`: those that are named now, or else those of an earlier deploy."""
        named = self.env_files
        if named is None and (listed := self.environment.get("COMPOSE_ENV_FILES")):
            named = [Path(name) for name in listed.split(",")]
        if named is not None:
            self.sources.has_env_option = True
            return [self._env_file(path) for path in named]

        earlier = self.sources.stored.variable_files
        if earlier == (DEFAULT_FILE,):
            return []
        self.sources.borrowed_options.add("--env-file")
        for key in earlier:
            if key not in self.sources.stored.files and not (self.base / key).exists():
                raise missing_choice("--env-file", key)
        return [_EnvFile(self.base / key, key) for key in earlier]

    def _env_file(self, path: Path) -> _EnvFile:
        return _EnvFile(path, self.key_of(path))

    def _env_lines(self, file: _EnvFile, *, is_required: bool) -> list[Assignment]:
        """Return the lines that apply for a file with variables, which the project may have stored."""
        path, key = file
        is_required = is_required and key not in self.sources.stored.files
        text = None
        with env_errors(path, self.budget):
            if self.may_read(path, key) and (is_required or path.is_file() or path.is_fifo()):
                text = read_env_text(path, self._piped(path))
            return self.sources.read(key, text, self.budget)

    def _piped(self, file: Path) -> bytes | None:
        """Return what a `.env` that is a named pipe has delivered. A node rejects it instead of waiting."""
        if self.fence is not None or file.name != DEFAULT_FILE or not file.is_fifo():
            return None
        if (pipe := file.resolve()) not in self.piped:
            self.piped[pipe] = read_pipe(pipe, SPEC_BYTES_MAX)
        return self.piped[pipe]


def missing_choice(option: str, key: str) -> NotFoundError:
    """Return the error for a remembered `option` whose file git has tracked, and no longer has."""
    return NotFoundError(
        f"the project is deployed with `{option} {key}`, but that file is not here; nothing was changed",
        hint=f"use a commit that has it, or run `orca deploy` once with {option} and the files that take its place",
    )
