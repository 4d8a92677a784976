"""Give one load of a project its files and variables, and record where each came from. No I/O.

What git tracks comes from the checkout or commit. What it does not track, the project remembers: such a file is read
from the checkout if it is there, and from the project if it is not. Values that were set by hand win over both.

`remembered_inputs` derives from the record what the project stores next, and `replaced_inputs` what needs consent.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from orca.model.secrets.credential_rules import embedded_credentials, is_credential
from orca.model.sources.variables import (
    DEFAULT_FILE,
    Choices,
    Definition,
    HandScope,
    LineKind,
    ProjectVariables,
    RememberedFile,
    TrackedValue,
    literal,
)
from orca.specs.budget import Budget
from orca.specs.env_file import Assignment, EnvTextError, evaluate, read_assignments

_DIGEST_LENGTH: Final = 16
_REFERENCE: Final = re.compile(r"\$\{?(\w+)")


class WatchedVariables(Mapping[str, str]):
    """Variables that add each name to `asked` when it is tested or read with `get`.

    Indexing is not recorded, so that a copy of the whole environment does not count as a use of all of it.
    """

    def __init__(self, values: Mapping[str, str], asked: set[str]) -> None:
        self._values = values
        self._asked = asked

    def __contains__(self, name: object) -> bool:
        self._asked.add(str(name))
        return name in self._values

    def get(self, name: str, default: str | None = None) -> str | None:  # type: ignore[override]
        """Return a value, and record its name."""
        return self._values[name] if name in self else default

    def __getitem__(self, name: str) -> str:
        return self._values[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._values)

    def __len__(self) -> int:
        return len(self._values)


@dataclass(frozen=True)
class Checkout:
    """What git says about the files of a load, by their keys. By default they are outside a repository.

    `identity` tells a checkout from its clones and copies; a commit has none. `directory` is where the project is in
    the repository. `committed_text` returns a file as the last commit has it, or None.
    """

    identity: str = ""
    directory: str = "."
    is_commit: bool = False
    is_repository: bool = False
    is_tracked: Callable[[str], bool] = lambda _key: False
    is_ignored: Callable[[str], bool] = lambda _key: False
    committed_text: Callable[[str], str | None] = lambda _key: None


@dataclass
class VariableSources:
    """Where one load of a project takes its inputs from, and what it has taken. Files are named by their keys.

    `secrets` are the names of the project's stored secrets. `base` is the absolute directory at which the keys start.
    """

    stored: ProjectVariables = field(default_factory=ProjectVariables)
    secrets: frozenset[str] = frozenset()
    checkout: Checkout = field(default_factory=Checkout)
    base: str = ""

    choices: Choices = field(default_factory=Choices)
    variable_files: tuple[str, ...] = (DEFAULT_FILE,)
    has_env_option: bool = False
    """Whether the `variable_files` were named for this deploy."""
    override: str = ""

    asked: set[str] = field(default_factory=set)
    """The variables that the files have looked up."""
    shell: Mapping[str, str] = field(default_factory=dict)
    inherited: dict[str, str] = field(default_factory=dict)
    """The values from an earlier deploy's shell that still apply."""

    defined: dict[str, dict[str, str | None]] = field(default_factory=dict)
    """The templates of each env file that was looked for, without the values that were set by hand."""
    untracked_lines: dict[str, tuple[Definition, ...]] = field(default_factory=dict)
    tracked_lines: dict[str, dict[str, TrackedValue]] = field(default_factory=dict)
    of_services: set[str] = field(default_factory=set)
    """The env files that services name."""
    required: set[str] = field(default_factory=set)
    """The env files without which the Compose files are invalid."""

    untracked_files: dict[str, RememberedFile] = field(default_factory=dict)
    tracked_files: dict[str, bytes] = field(default_factory=dict)
    """The tracked files that the project still remembers from a time when they were not."""
    secret_files: dict[str, tuple[str, bytes]] = field(default_factory=dict)
    """The name and value of each secret whose file is untracked, or was at the last deploy."""
    borrowed: dict[str, None] = field(default_factory=dict)
    """The files and secrets that were taken from the project, in order."""
    borrowed_options: set[str] = field(default_factory=set)
    """Which of `-f`, `--profile` and `--env-file` are those of an earlier deploy."""

    def is_tracked(self, key: str, *, is_env_file: bool = False) -> bool:
        """Return whether a file that is here counts as tracked."""
        if self.checkout.is_commit or self.checkout.is_repository:
            return self.checkout.is_commit or self.checkout.is_tracked(key)
        # A copy of the checkout without its repository must not make the project forget what pushes need.
        is_remembered = key in self.stored.senders
        return not (is_env_file or is_remembered or key in self.defined or key.rpartition("/")[2] == DEFAULT_FILE)

    def file(self, key: str, local: RememberedFile | None) -> RememberedFile | None:
        """Return the file `key`, given the `local` one if that exists."""
        if local is None:
            if key in self.stored.contents:
                self.borrowed[key] = None
            return self.stored.contents.get(key)
        if not self.is_tracked(key):
            was_ignored = key in self.stored.contents and self.stored.contents[key].is_ignored
            self.untracked_files[key] = replace(local, is_ignored=was_ignored or self.checkout.is_ignored(key))
        elif key in self.stored.contents:
            self.tracked_files[key] = local.content
        return local

    def content(self, key: str, local: bytes | None) -> bytes | None:
        """Like `file`, for a file whose mode does not matter to this reader."""
        known = self.untracked_files.get(key) or self.stored.contents.get(key) or RememberedFile(content=b"")
        found = self.file(key, None if local is None else replace(known, content=local))
        return None if found is None else found.content

    def rename(self, old: str, new: str) -> None:
        """Let the file `new` take the place of the remembered file `old`."""
        contents = {new if key == old else key: file for key, file in self.stored.contents.items()}
        senders = {new if key == old else key: checkouts for key, checkouts in self.stored.senders.items()}
        self.stored = replace(self.stored, contents=contents, senders=senders)

    def note_secret(self, key: str, name: str, value: bytes) -> None:
        """Record that the file `key` is the project's secret `name`, which is stored on its own."""
        if not self.is_tracked(key) or key in self.stored.senders:
            self.secret_files[key] = name, value

    def read(self, key: str, text: str | None, budget: Budget, *, is_raw: bool = False) -> list[Assignment]:
        """Return the lines that apply for the env file `key`. `text` is None if it is missing. Raises EnvTextError."""
        lines = read_assignments(text or "", budget, is_raw=is_raw)
        if not self.stored.is_complete:  # no deploy has stored anything, so all values were set by hand
            self._keep_as_by_hand(key, {})

        if text is None:
            lines = list(map(_assignment, self.stored.remembered_lines(key)))
            if lines:
                self.borrowed[key] = None
        elif self.is_tracked(key, is_env_file=True):
            deployed = templates_of(map(_definition, lines))
            committed = templates_of(map(_definition, self._committed_lines(key, lines, is_raw=is_raw)))
            self.tracked_lines[key] = _tracked_values(deployed, committed, self.checkout.identity)
            self._keep_as_by_hand(key, committed)
        else:
            self.untracked_lines[key] = tuple(map(_definition, lines))
            known = self.stored.contents.get(key, RememberedFile(content=b""))
            self.untracked_files[key] = replace(known, content=text.encode())  # a later commit may mount it
        self.defined[key] = templates_of(map(_definition, lines))
        return _overridden(lines, self.by_hand(key))

    def _committed_lines(self, key: str, lines: list[Assignment], *, is_raw: bool) -> list[Assignment]:
        if self.checkout.is_commit:
            return lines
        try:
            return read_assignments(self.checkout.committed_text(key) or "", Budget(), is_raw=is_raw)
        except EnvTextError:
            return []

    def _keep_as_by_hand(self, key: str, committed: Mapping[str, str | None]) -> None:
        """Migrate the lines that release 0.6.0 has stored for a tracked file. Only such lines have no sender.

        It did not mark which were set by hand and which were uncommitted edits. So all count as set by hand, except
        those whose value is `committed` by now.
        """
        if key in self.stored.senders or key not in self.stored.files:
            return
        lines = self.stored.files[key]
        settled = {line.name for line in lines if line.by_hand or line.kind is LineKind.COMMITTED}
        settled |= {name for name, _ in templates_of(self.stored.remembered_lines(key)).items() & committed.items()}
        kept = [replace(line, by_hand=HandScope.FILE) for line in lines if line.name not in settled]
        kept += [line for line in lines if line.by_hand]
        self.stored = replace(self.stored, files={**self.stored.files, key: tuple(kept)})

    def by_hand(self, key: str) -> list[Definition]:
        """Return the values that were set by hand for the env file `key`."""
        lines = [line for line in self.stored.files.get(key, ()) if line.by_hand is HandScope.FILE]
        if key == DEFAULT_FILE or key in self.variable_files:
            own = {line.name for line in lines}
            lines += [line for name, line in self.project_values().items() if name not in own]
        return lines

    def project_values(self) -> dict[str, Definition]:
        """Return the values that were set by hand for the whole project."""
        return {line.name: line for _, line in self.stored.lines_by_hand() if line.by_hand is HandScope.PROJECT}

    def overriding(self, shell: Mapping[str, str]) -> dict[str, str]:
        """Return the values that take precedence over the `variable_files`. Call it once those are read."""
        self.shell = shell
        self.inherited = {name: value for name, value in self.stored.environment.items() if self._still_applies(name)}
        by_hand = {name: (line.template or "").replace("$$", "$") for name, line in self.project_values().items()}
        return {**self.inherited, **shell, **by_hand}

    def _still_applies(self, name: str) -> bool:
        """A value from an earlier shell lasts until a file of the user's own defines it, or a commit changes it."""
        for key in self.variable_files:
            if name not in self.defined.get(key, ()):
                continue
            if self.has_env_option or key in self.untracked_lines:
                return False
            before = self.stored.tracked.get(key, {}).get(name)
            now = self.tracked_lines.get(key, {}).get(name)
            if before and now and before.deployed not in {"", now.deployed}:
                return looks_secret(name, self.stored.environment[name])
        return True

    def used_shell(self) -> dict[str, str]:
        """Return the values from the shell that the files have used."""
        names = self.asked.intersection(self.shell) - self.project_values().keys()
        return {name: self.shell[name] for name in sorted(names)}


def remembered_values(stored: ProjectVariables) -> dict[str, str]:
    """Return the variables of a deploy that has neither an env file nor a shell."""
    sources = VariableSources(stored=stored, variable_files=stored.variable_files)
    budget = Budget()
    files = [sources.read(key, None, budget) for key in stored.variable_files]
    known = sources.overriding({})

    found: dict[str, str] = {}
    for assignments in files:
        try:
            values = evaluate(assignments, known, found, budget)
        except EnvTextError:  # a line needs a variable that is not stored, so these count as unset
            continue
        found |= {name: value for name, value in values.items() if value is not None}
    return found | known


def looks_secret(name: str, value: str) -> bool:
    """Return whether a variable is a credential, or has one inside, as a database URL does."""
    return is_credential(name, value) or any(embedded_credentials(value))


def templates_of(lines: Iterable[Definition]) -> dict[str, str | None]:
    """Return the last template of each name."""
    return {line.name: line.template for line in lines}


def digest_of(templates: Mapping[str, str | None], name: str) -> str:
    """Return a digest of the template of `name`, or an empty string if there is none."""
    return hashlib.sha256(repr(templates[name]).encode()).hexdigest()[:_DIGEST_LENGTH] if name in templates else ""


def _tracked_values(
    deployed: Mapping[str, str | None], committed: Mapping[str, str | None], editor: str
) -> dict[str, TrackedValue]:
    values = {}
    for name in {**deployed, **committed}:
        value = TrackedValue(deployed=digest_of(deployed, name), committed=digest_of(committed, name))
        if value.deployed != value.committed:
            value = replace(value, editor=editor, is_credential=looks_secret(name, deployed.get(name) or ""))
        values[name] = value
    return values


def _overridden(lines: Sequence[Assignment], by_hand: Sequence[Definition]) -> list[Assignment]:
    """Return `lines` with the values `by_hand`, placed so that the lines that refer to them see them."""
    waiting: defaultdict[str, list[Assignment]] = defaultdict(list)
    for definition in by_hand:
        waiting[definition.name] += [] if definition.kind is LineKind.REMOVED else [_assignment(definition)]
    replaced = set(waiting)

    result: list[Assignment] = []
    for line in lines:
        own = waiting.pop(line.name, []) if line.name in replaced else [line]
        for name in _REFERENCE.findall(" ".join(assignment.template for assignment in own)):
            result += waiting.pop(name, [])
        result += own
    return [*result, *(assignment for group in waiting.values() for assignment in group)]


def _definition(line: Assignment) -> Definition:
    if line.written is None:
        return Definition(name=line.name, template=None)
    return Definition(name=line.name, template=literal(line.template) if line.is_literal else line.template)


def _assignment(definition: Definition) -> Assignment:
    return Assignment(line=1, name=definition.name, written=definition.template, template=definition.template or "")
