"""Combine the env files of a checkout with those that its project has stored. No I/O.

One rule applies to every env file. A checkout *owns* a file that git does not have in that form. It is read as in
Compose, and what differs from the commit is stored. A file that is missing, or is exactly as committed, is merged
with the stored lines. A push and a webhook own no file.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from orca.model.sources.variables import DEFAULT_FILE, Definition, LineKind, ProjectVariables, literal
from orca.specs.budget import Budget
from orca.specs.env_file import Assignment, EnvTextError, read_assignments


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


@dataclass
class VariableSources:
    """Where one load of a project takes its variables from, and what it has taken. Files are named by their key.

    `secrets` are the project's stored secrets. `committed_text` returns a file as git has it; None if it does not.
    `is_commit` means that every file is as committed.
    """

    stored: ProjectVariables = field(default_factory=ProjectVariables)
    secrets: frozenset[str] = frozenset()
    committed_text: Callable[[str], str | None] = lambda _key: None
    is_commit: bool = False

    asked: set[str] = field(default_factory=set)
    """The variables that the files have looked up."""
    shell: Mapping[str, str] = field(default_factory=dict)
    inherited: Mapping[str, str] = field(default_factory=dict)
    """The stored values from an earlier deploy's shell, if they apply."""
    variable_files: tuple[str, ...] = (DEFAULT_FILE,)
    has_earlier_choice: bool = False
    """Whether the `variable_files` are those of an earlier deploy's `--env-file`."""
    owned: dict[str, tuple[Definition, ...]] = field(default_factory=dict)
    not_owned: dict[str, set[str]] = field(default_factory=dict)
    """The other env files that were looked for, each with the names that it defines without the stored lines."""
    of_services: set[str] = field(default_factory=set)
    """The env files that services name."""
    borrowed_secrets: set[str] = field(default_factory=set)

    def choose(self, variable_files: Sequence[str], shell: Mapping[str, str]) -> Mapping[str, str]:
        """Record the files with the project's variables, once they are read. Return the values that override them."""
        self.variable_files = tuple(variable_files)
        self.shell = shell
        if self.owned.keys().isdisjoint(variable_files):
            self.inherited = self.stored.environment
        return {**self.inherited, **shell}

    def read(self, key: str, text: str | None, budget: Budget, *, is_raw: bool = False) -> list[Assignment]:
        """Return the lines that apply for the file `key`. `text` is None if it is missing. Raises EnvTextError."""
        lines = read_assignments(text or "", budget, is_raw=is_raw)
        if text is not None and (own := self._own_lines(key, text, lines, is_raw=is_raw)) is not None:
            self.owned[key] = own
            return lines

        self.not_owned[key] = {line.name for line in lines}
        return _merged(self.stored.files.get(key, ()), lines)

    def _own_lines(
        self, key: str, text: str, lines: Sequence[Assignment], *, is_raw: bool
    ) -> tuple[Definition, ...] | None:
        """Return the lines to store for a file that is here; None if it is as committed."""
        committed_text = text if self.is_commit else self.committed_text(key)
        if committed_text == text:
            return None
        local = tuple(map(_definition, lines))
        if committed_text is None:
            return local
        try:
            committed = tuple(map(_definition, read_assignments(committed_text, Budget(), is_raw=is_raw)))
        except EnvTextError:
            return local
        if committed == local:
            return None

        counts = Counter(one.name for one in (*local, *committed))
        shared = {one for one in committed if counts[one.name] == 2}  # a name that is defined once in each
        kept = [Definition(name=one.name, kind=LineKind.COMMITTED) if one in shared else one for one in local]
        removed = sorted(counts.keys() - {one.name for one in local})
        return (*kept, *(Definition(name=name, kind=LineKind.REMOVED) for name in removed))

    def to_store(self) -> ProjectVariables:
        """Return what the project keeps after this load. Files that another of its deploys reads are left alone."""
        used = {name: self.shell[name] for name in sorted(self.asked) if name in self.shell}
        return ProjectVariables(
            environment={**self.inherited, **used},
            files={**self.stored.files, **self.owned},
            variable_files=self.variable_files,
            is_complete=True,
        )

    def borrowed(self) -> list[str]:
        """Name the stored files, variables and secrets that this load has used."""
        files = [key for key in self.not_owned if self.stored.files.get(key)]
        if self.has_earlier_choice:
            files += [f"--env-file {key}" for key in self.variable_files if key not in files]
        names = set(self.inherited)
        for key in self.not_owned.keys() & self.variable_files:
            names.update(one.name for one in self.stored.files.get(key, ()) if one.template is not None)
        used = sorted((names & self.asked) - self.shell.keys())
        return [*files, *used, *(f"secret {name}" for name in sorted(self.borrowed_secrets))]

    def replaced(self) -> list[str]:
        """Name the stored variables that the checkout's own files change or lack."""
        before = _values(self.stored, self.stored.variable_files, self.stored.environment)
        after = self.to_store()
        now = _values(after, after.variable_files, after.environment)
        names = {name for name in before.keys() - self.shell.keys() if before[name] != now.get(name)}
        for key in self.owned.keys() - self.variable_files:
            own = _values(after, [key], {})
            names.update(name for name, value in _values(self.stored, [key], {}).items() if own.get(name) != value)
        return sorted(names)


def _values(variables: ProjectVariables, keys: Sequence[str], environment: Mapping[str, str]) -> dict[str, str]:
    """Return the templates of the files `keys`, with `environment` on top."""
    templates = {one.name: one.template for key in keys for one in variables.files.get(key, ()) if one.template}
    return templates | {name: literal(value) for name, value in environment.items()}


def _definition(line: Assignment) -> Definition:
    if line.written is None:
        return Definition(name=line.name, template=None)
    return Definition(name=line.name, template=literal(line.template) if line.is_literal else line.template)


def _merged(stored: Sequence[Definition], committed: Sequence[Assignment]) -> list[Assignment]:
    """Return the stored lines with those of the commit, each after the lines that it may refer to."""
    by_name = {line.name: line for line in committed}
    lines = []
    for definition in stored:
        if definition.kind is LineKind.OWN:
            lines.append(_assignment(definition))
        elif definition.kind is LineKind.COMMITTED and definition.name in by_name:
            lines.append(by_name[definition.name])

    # A line that the stored file does not know follows the one that precedes it in the commit.
    known = {definition.name for definition in stored}
    places = {line.name: index + 1 for index, line in enumerate(lines)}
    following = [one.name for one in stored if one.kind is LineKind.COMMITTED and one.name in places]
    place = min((places[name] - 1 for name in following), default=len(lines))
    added: defaultdict[int, list[Assignment]] = defaultdict(list)
    for line in committed:
        if line.name in known:
            place = max(place, places.get(line.name, 0))
        else:
            added[place].append(line)
    return [*added[0], *(one for index, line in enumerate(lines, 1) for one in (line, *added[index]))]


def _assignment(definition: Definition) -> Assignment:
    return Assignment(line=1, name=definition.name, written=definition.template, template=definition.template or "")
