"""What a project remembers of its deploys' inputs: variables, untracked files, and the choice of Compose files.

They are stored as one secret, which no service can refer to. `orca.specs.stored_variables` applies them.
"""

import enum
from collections.abc import Collection, Iterator, Mapping, Sequence
from operator import itemgetter
from typing import Final

import msgspec
from msgspec.structs import replace

from orca.model.ids import ProjectName, RequestId, SecretId, ServiceId, StateRevision

SECRET_SUFFIX: Final = "/.variables"  # noqa: S105 - a name
DEFAULT_FILE: Final = ".env"
STORED_BYTES_MAX: Final = 2 * 2**20
"""The limit of the encoded secret. It is half of what one Raft entry holds, which leaves the rest to the specs."""


def variables_secret(project: ProjectName) -> SecretId:
    """Return the secret that holds the variables of `project`."""
    return SecretId(project + SECRET_SUFFIX)


class LineKind(enum.Enum):
    """How release 0.6.0 stored the lines of a tracked file that had uncommitted edits. Other lines are all own."""

    OWN = "own"
    COMMITTED = "committed"  # git has the value
    REMOVED = "removed"  # only git has the line


class HandScope(enum.Enum):
    """Where a value that was set by hand applies."""

    FILE = "file"
    PROJECT = "project"  # in `.env` and in the files of `--env-file`, whichever a deploy uses


class Definition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A line of an env file. `template` is its value before interpolation, and None for a bare name."""

    name: str
    template: str | None = None
    kind: LineKind = LineKind.OWN
    by_hand: HandScope | None = None

    def __repr__(self) -> str:
        return f"Definition({self.name})"


class RememberedFile(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An untracked file. A mounted one has the `mode` and `owner` that it was shipped with.

    `is_ignored` means that git ignores it, so it is not merely waiting for its first commit.
    """

    content: bytes
    mode: int = 0o644
    owner: tuple[int, int] | None = None
    is_ignored: bool = False

    def __repr__(self) -> str:
        return f"RememberedFile({len(self.content)} bytes)"


class TrackedValue(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Digests of a line of a tracked env file, as it was `deployed` and as it was `committed`. Empty means absent.

    If they differ, `editor` is the checkout that had the edit.
    """

    deployed: str = ""
    committed: str = ""
    editor: str = ""
    is_credential: bool = False


class Choices(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The options of a deploy. `files` are those of `-f`, relative to the `directory` of the first in its repository.

    `replaced_name` is the name in the files that `-p` has replaced with that of the project.
    """

    files: tuple[str, ...] = ()
    directory: str = "."
    profiles: tuple[str, ...] = ()
    replaced_name: str = ""


class ProjectVariables(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a project remembers. A file's key is its path from the project's directory.

    `files` has the lines of the untracked env files, and the values that were set by hand. `contents` has every
    untracked file whole. `environment` has the values that came from the shell. As in Compose, they take precedence
    over the `variable_files`, which are `.env` or those of `--env-file`. `is_complete` means that a deploy has stored
    all that it used.

    The rest only tells a slip from an ordinary release. `tracked` describes the tracked env files of the last deploy.
    `senders` has the checkouts that hold each file, or each `$NAME` from the shell, as it is stored. `first_checkout`
    is the one that has set the project up.
    """

    environment: dict[str, str] = {}
    files: dict[str, tuple[Definition, ...]] = {}
    variable_files: tuple[str, ...] = (DEFAULT_FILE,)
    is_complete: bool = False
    contents: dict[str, RememberedFile] = {}
    choices: Choices = Choices()
    tracked: dict[str, dict[str, TrackedValue]] = {}
    senders: dict[str, tuple[str, ...]] = {}
    first_checkout: str = ""

    def __repr__(self) -> str:
        return f"ProjectVariables({sorted(self.environment)}, files {sorted(self.files)})"

    def names(self) -> dict[str, list[str]]:
        """Return the files that define each name. A value from the shell alone has none."""
        found: dict[str, list[str]] = {name: [] for name in self.environment}
        for key, lines in self.files.items():
            for name in dict.fromkeys(line.name for line in lines if line.template is not None):
                found.setdefault(name, []).append(key)
        return found

    def remembered_lines(self, key: str) -> list[Definition]:
        """Return the lines of the untracked env file `key`."""
        return [line for line in self.files.get(key, ()) if line.by_hand is None and line.kind is LineKind.OWN]

    def lines_by_hand(self) -> Iterator[tuple[str, Definition]]:
        """Yield each value that was set by hand, with the key of its file."""
        for key, lines in self.files.items():
            yield from ((key, line) for line in lines if line.by_hand is not None)

    def masked(self, mask: str) -> ProjectVariables:
        """Return the same names and choices, with `mask` as every value, and nothing that could confirm a guess."""
        files = {}
        for key, lines in self.files.items():
            files[key] = tuple(line if line.template is None else replace(line, template=mask) for line in lines)
        return ProjectVariables(
            environment=dict.fromkeys(self.environment, mask),
            files=files,
            variable_files=self.variable_files,
            is_complete=self.is_complete,
            contents=dict.fromkeys(self.contents, RememberedFile(content=b"")),
            choices=self.choices,
        )

    def with_values(self, values: Mapping[str, str], key: str | None = None) -> ProjectVariables:
        """Return the result of setting `values` by hand in the file `key`, or else for the project."""
        scope = HandScope.PROJECT if key is None else HandScope.FILE
        lines = [Definition(name=name, template=literal(value), by_hand=scope) for name, value in values.items()]
        changed = self._without(values.keys(), key, is_by_hand=True)
        key = key or self.variable_files[-1]
        return replace(changed, files={**changed.files, key: with_lines_by_hand(changed.files.get(key, ()), lines)})

    def without_value(self, name: str, key: str | None = None) -> ProjectVariables:
        """Return the result of removing the value that was set by hand, or if there is none, the remembered one."""
        changed = self._without({name}, key, is_by_hand=True)
        return changed if changed.files != self.files else self._without({name}, key, is_by_hand=False)

    def _without(self, names: Collection[str], key: str | None, *, is_by_hand: bool) -> ProjectVariables:
        """Remove `names` from the file `key`, or else from the project's variables, which include the shell's."""
        is_project = key is None or key in self.variable_files
        keys = self.variable_files if key is None else (key,)

        def is_removed(found: str, line: Definition) -> bool:
            is_in_scope = found in keys or (is_project and line.by_hand is HandScope.PROJECT)
            return is_in_scope and line.name in names and bool(line.by_hand) == is_by_hand

        files = {}
        for found, lines in self.files.items():
            files[found] = tuple(line for line in lines if not is_removed(found, line))
        environment = {name: value for name, value in self.environment.items() if not (is_project and name in names)}
        return replace(self, files=files, environment=environment)


def with_lines_by_hand(lines: Sequence[Definition], by_hand: Sequence[Definition]) -> tuple[Definition, ...]:
    """Add each line `by_hand` after the last of its name, or else first, where it wins even without its mark."""
    places = {line.name: index for index, line in enumerate(lines)}
    placed = [*enumerate(lines), *((places.get(line.name, -1), line) for line in by_hand)]
    return tuple(line for _, line in sorted(placed, key=itemgetter(0)))


def literal(value: str) -> str:
    """Return the template that expands to `value`."""
    return value.replace("$", "$$")


class VariablesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The stored variables of a project. A viewer gets the names alone, and `is_masked`.

    `version` is 0 if there are none. `secrets` are the names of the project's secrets, and a deployer gets their
    SHA-256 in `secret_digests`. `from_git` are the services that only pushes and webhooks have deployed. `can_store`
    and `can_store_files` are always true: a CLI of 0.7.0 stores less without them.
    """

    variables: ProjectVariables = ProjectVariables()
    version: StateRevision = StateRevision(0)
    is_masked: bool = False
    can_store: bool = True
    secrets: tuple[str, ...] = ()
    from_git: tuple[ServiceId, ...] = ()
    can_store_files: bool = True
    bytes_max: int = STORED_BYTES_MAX
    secret_digests: dict[str, str] = {}


class SetVariablesRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Replaces the stored variables, unless they are no longer at `version`. It takes effect at the next deploy."""

    variables: ProjectVariables
    version: StateRevision | None = None
    request_id: RequestId | None = None
