"""Load service files from disk. Blocks; call from a thread."""

import posixpath
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from orca.errors import InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName, split_service_id
from orca.model.sources.variables import Choices, ProjectVariables, VariablesReply
from orca.model.spec.service import ServiceSpec
from orca.specs.budget import FILE_STEPS, Budget
from orca.specs.compose_project_name import NameSources, ProjectNames, former_name, project_of
from orca.specs.error_collector import Findings
from orca.specs.local_files import read_bounded
from orca.specs.parse_tree import Node, as_table, text_at
from orca.specs.project_files import ProjectFiles, missing_choice
from orca.specs.reader_types import Context, FileAccess, FileReading
from orca.specs.stored_variables import Checkout, VariableSources, WatchedVariables
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.specs.text_loader import LoadedFile, read_sources, validate_readings
from orca.specs.yaml_parser import parse_documents
from orca.text import decode_text

_TREE: Final = "services"
_COMPOSE_NAMES: Final = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
_OVERRIDE_NAMES: Final = tuple(
    f"{stem}.override.{extension}" for stem in ("compose", "docker-compose") for extension in ("yml", "yaml")
)
_SOURCES: Final = frozenset({"image", "build", "extends"})
FILE_NAMES: Final = ("service.toml", *_COMPOSE_NAMES)


class ComposeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `docker compose`.

    `overrides` are merged into the first file. `name` is `-p`. `has_env_files` means that `--env-file` replaces `.env`.
    For `kept`, see `NameSources`. `piped` collects what was read from named pipes, for the next load of a command.

    `env_files` are those of `--env-file`, unless their values are already in the environment. `stored_of` returns what
    a project has stored, and `checkout_at` what git says about a directory. Untrusted files may refer to anything
    inside `fence`, which is by default their own directory. `visited` collects the paths that they refer to.
    """

    overrides: tuple[Path, ...] = ()
    name: str = ""
    has_env_files: bool = False
    kept: Mapping[ProjectName, ProjectName] = {}
    piped: dict[Path, bytes] = {}
    env_files: tuple[Path, ...] = ()
    stored_of: Callable[[ProjectName], VariablesReply] | None = None
    checkout_at: Callable[[Path], Checkout] | None = None
    fence: Path | None = None
    visited: set[Path] = set()


def load_path(
    path: Path,
    *,
    project: ProjectName | None = None,
    environment: Mapping[str, str] | None = None,
    profiles: frozenset[str] = frozenset(),
    existing: Iterable[ServiceSpec] = (),
    is_foreign: bool = False,
    compose: ComposeOptions | None = None,
) -> LoadedFile:
    """Load the services of a file or directory.

    In a directory, the first of these is used: `service.toml`, the files that the project remembers from `-f`, those in
    COMPOSE_FILE, a Compose file with its override file, or all `services/<project>/service.toml`. The directory name is
    the default project for files in such a tree and for Compose files. A `.env` next to a Compose file supplies
    variables that are not in `environment`. With `is_foreign` (untrusted input), no path may leave the directory.

    Raises NotFoundError, PayloadTooLargeError (over 1 MiB per file) or InvalidSpecError.
    """
    options = compose or ComposeOptions()
    new_loader = partial(_Loader, path, project, environment or {}, profiles, options, is_foreign)

    # Unless a push or `-p` names the project, the files do, so they are first read without what it has stored.
    stored_of = options.stored_of or (lambda _project: VariablesReply())
    named = project if is_foreign else project_of(options.name)
    loader = new_loader(VariablesReply() if named is None else stored_of(named))
    try:
        readings = loader.readings()
    except NotFoundError:
        # The directory may have only files with other names, which its project remembers.
        named = None if named or not path.is_dir() else project or project_of(path.resolve().name)
        if named is None or not stored_of(named).variables.choices.files:
            raise
        loader = new_loader(stored_of(named))
        readings = loader.readings()
        _check_same_project(named, readings[0].names)
    names = readings[0].names
    if names is None:
        return validate_readings(readings, existing)

    if named is None and ((stored := stored_of(names.project)).variables != ProjectVariables() or stored.secrets):
        loader = new_loader(stored)
        readings = loader.readings()
        _check_same_project(names.project, readings[0].names)
    return replace(validate_readings(readings, existing), variables=loader.sources)


def _check_same_project(first: ProjectName, second: ProjectNames | None) -> None:
    """Raise InvalidRequestError if a stored variable or file would take the stored values to another project."""
    if second is not None and second.project != first:
        raise InvalidRequestError(
            f"these files are for project {first}, but what it has stored names them {second.project}",
            hint=f"use `-p {first}`",
        )


def projects_in(directory: Path, environment: Mapping[str, str]) -> frozenset[ProjectName]:
    """Return the projects that a deploy of `directory` would change, even if its services are invalid.

    Raises like `load_path` if the files cannot be read.
    """
    # As untrusted input, a `.env` that is a named pipe is rejected instead of being consumed.
    loader = _Loader(directory, None, environment, frozenset(), ComposeOptions(), (directory / ".env").is_fifo())
    readings = loader.readings()
    services = [service.id for reading in readings for service in reading.services]
    services += [service for reading in readings for service in reading.disabled]
    return frozenset(split_service_id(service)[0] for service in services)


def is_override_of(path: Path, base: Path) -> bool:
    """Return whether the Compose file `path`, named after `base`, changes that project instead of being its own."""
    first, second = _peek(base), _peek(path)
    if first is None or second is None or text_at(second, "name") not in {"", text_at(first, "name")}:
        return False
    known, services = (as_table(as_table(one).get("services", one)) for one in (first, second))
    if ".override." in path.name or not all(as_table(one).keys() & _SOURCES for one in services.values()):
        return "include" not in as_table(second) or "services" in as_table(second)
    return path.resolve().parent == base.resolve().parent and not known.keys().isdisjoint(services)


def _peek(file: Path) -> Node | None:
    """Return the first document of a readable Compose file, without interpolation."""
    try:
        text = decode_text(read_bounded(file, SPEC_BYTES_MAX, ""), str(file)) if _is_compose(file) else ""
        return next(iter(parse_documents(text, Findings("")) or ()), None)
    except OSError, ValueError, InvalidRequestError:
        return None


def _is_compose(file: Path) -> bool:
    return file.suffix.lower() in {".yaml", ".yml"} and file.is_file()


@dataclass
class _Loader:
    """Finds and parses the files at `root`."""

    root: Path
    project: ProjectName | None
    environment: Mapping[str, str]
    profiles: frozenset[str]
    options: ComposeOptions
    is_foreign: bool
    stored: VariablesReply = field(default_factory=VariablesReply)
    budget: Budget = field(default_factory=Budget)

    def __post_init__(self) -> None:
        stored = self.stored.variables
        is_directory = self.root.is_dir()
        base = self.root.resolve() if is_directory else self.root.resolve().parent
        self._has_earlier_files = is_directory and bool(stored.choices.files) and not (base / "service.toml").is_file()
        if self._has_earlier_files:
            base = self._directory_of_earlier_files(base)

        self.sources = VariableSources(stored, frozenset(self.stored.secrets), self._checkout_at(base), str(base))
        self._files = ProjectFiles(
            base=base,
            fence=(self.options.fence or self.root) if self.is_foreign else None,
            sources=self.sources,
            budget=self.budget,
            environment=self.environment,
            env_files=self.options.env_files if self.options.has_env_files else None,
            piped=self.options.piped,
            visited=self.options.visited,
        )

    def _checkout_at(self, directory: Path) -> Checkout:
        if self.is_foreign:
            top = (self.options.fence or self.root).resolve()
            return Checkout(directory=posixpath.relpath(directory, top), is_commit=True)
        return Checkout() if self.options.checkout_at is None else self.options.checkout_at(directory)

    def _directory_of_earlier_files(self, root: Path) -> Path:
        """Return where the first remembered file is: in `root`, or below it after `-f deploy/compose.yaml`."""
        below = posixpath.relpath(self.stored.variables.choices.directory, self._checkout_at(root).directory)
        directory = (root / below).resolve()
        return directory if directory.is_relative_to(root) and directory.is_dir() else root

    def readings(self) -> list[FileReading]:
        root = self.root
        if not root.is_dir():
            return [self._named([root, *self.options.overrides])]
        if (root / "service.toml").is_file():
            return [self._named([root / "service.toml"])]
        if self._has_earlier_files:
            return [self._remembered()]
        if (reading := self._discovered()) is not None:
            return [reading]
        found = sorted((root if root.name == _TREE else root / _TREE).glob("*/service.toml"))
        if not found:
            allowed = ", ".join((*FILE_NAMES, f"{_TREE}/<project>/service.toml"))
            raise NotFoundError(
                f"{root if root.name else 'this directory'} has no service file", hint=f"expected one of {allowed}"
            )
        return [self._named([file]) for file in found]

    def _named(self, files: list[Path]) -> FileReading:
        """Read files that were named explicitly. As in Compose, no override file is added to them."""
        first = files[0]
        if first.suffix.lower() == ".toml":
            self.sources.checkout = Checkout()  # only a Compose project remembers anything
            return self._read(files, self.environment)
        self._files.check(first)
        keys = (first.resolve().name, *map(self._files.key_of, files[1:]))
        self.sources.choices = Choices(files=keys, directory=self.sources.checkout.directory)
        for file in files:
            if not file.exists():  # a stored copy must not hide a mistyped name
                raise self._missing(file)
        reading = self._read(files, self._files.variables(first.resolve().parent))
        for file in _present(first.parent, _OVERRIDE_NAMES)[:1] if first.name in _COMPOSE_NAMES else ():
            if len(files) == 1:
                reading.findings.ignore(0, "", "not read; name it too, or deploy the directory", file=str(file))
        return reading

    def _remembered(self) -> FileReading:
        """Read the files that an earlier deploy has named."""
        stored, base = self.sources.stored, self._files.base
        self.sources.choices = replace(stored.choices, directory=self.sources.checkout.directory)
        self.sources.borrowed_options.add("-f")
        for key in stored.choices.files:
            if key not in stored.contents and not (base / key).exists():
                raise missing_choice("-f", key)
        return self._read([base / key for key in stored.choices.files], self._files.variables(base))

    def _discovered(self) -> FileReading | None:
        """Read the Compose files that `docker compose` finds in the directory, if any."""
        variables = self._files.variables(self.root)
        settings = WatchedVariables(variables, self.sources.asked)
        bases, overrides = _present(self.root, _COMPOSE_NAMES), _present(self.root, _OVERRIDE_NAMES)
        if listed := settings.get("COMPOSE_FILE"):
            files = [self.root / name for name in listed.split(settings.get("COMPOSE_PATH_SEPARATOR") or ":")]
            self._files.check(files[0])
            reading = self._read(files, self._files.variables(files[0].resolve().parent, variables))
            if bases and reading.names is not None and not self.options.name:
                self._files.check(bases[0])
                sources = NameSources(default=self.project or "", directory=bases[0].resolve().parent.name)
                former = former_name(list(filter(None, [_peek(bases[0])])), sources, variables)
                reading.names = replace(reading.names, former=former)
            return reading
        if not bases:
            return None
        self._files.check(bases[0])
        if bases[0].is_symlink():
            variables = self._files.variables(bases[0].resolve().parent, variables)
        reading = self._read([bases[0], *self._override(overrides)], variables, is_first_remembered=False)
        for used, *others in filter(None, (bases, overrides)):
            for file in others:
                reading.findings.ignore(0, "", f"not read, because {used.name} exists", file=self._shown(file))
        return reading

    def _override(self, present: list[Path]) -> list[Path]:
        """Return the override file that is `present`, or else the one that the project remembers, if any."""
        stored = self.sources.stored
        remembered = next((name for name in _OVERRIDE_NAMES if name in stored.contents), None)
        name = present[0].name if present else remembered
        if name is None:
            return []
        if remembered is not None and remembered != name:  # one takes the place of the other
            self.sources.rename(remembered, name)
        self.sources.override = name
        return [self.root / name]

    def _read(
        self, files: list[Path], variables: Mapping[str, str], *, is_first_remembered: bool = True
    ) -> FileReading:
        """Read one TOML file or one Compose project. Every checkout needs the file that leads to the project."""
        sources = [(self._shown(files[0]), self._content(files[0], is_remembered=is_first_remembered))]
        sources += [(self._shown(file), self._content(file, is_remembered=True)) for file in files[1:]]
        directory = files[0].resolve().parent
        earlier = self.sources.stored.choices
        profiles = tuple(sorted(self.profiles)) or earlier.profiles
        if not self.profiles:
            self.sources.borrowed_options.add("--profile")
        listed = "" if profiles else WatchedVariables(variables, self.sources.asked).get("COMPOSE_PROFILES") or ""
        context = Context(
            findings=Findings(sources[0][0], self.budget),
            files=FileAccess(partial(self._files.read, directory), self.sources, partial(self._files.key, directory)),
            project=self.project or (project_of(directory.name) if directory.parent.name == _TREE else None),
            environment=variables,
            working_directory=posixpath.relpath((self.root if self.root.is_dir() else Path()).resolve(), directory),
            profiles=frozenset(profiles or filter(None, map(str.strip, listed.split(",")))),
            directory=str(directory),
        )
        names = NameSources(
            forced=self.options.name,
            default=self.project or "",
            directory=directory.name,
            kept=self.options.kept,
            replaced=earlier.replaced_name,
        )
        reading = read_sources(sources, context, names)
        reading.documents = tuple(map(str, files))
        if reading.names is not None:
            self.sources.choices = replace(
                self.sources.choices, profiles=profiles, replaced_name=reading.names.replaced
            )
            self._warn_of_unread_variables(directory / ".env", sources, variables, reading.findings)
        return reading

    def _warn_of_unread_variables(
        self, file: Path, sources: list[tuple[str, bytes]], variables: Mapping[str, str], findings: Findings
    ) -> None:
        if self.options.has_env_files and file.is_file():
            text = decode_text(read_bounded(file, SPEC_BYTES_MAX, "an environment file"), str(file), is_lenient=True)
            names = set(re.findall(r"^(?:export )?(\w+)=", text, re.MULTILINE)) - variables.keys()
            words = {word for _, content in sources for word in re.findall(rb"\w+", content)}
            if used := sorted(name for name in names if name.encode() in words):
                advice = f"add `--env-file {file}` first to keep {', '.join(used)}"
                findings.ignore(0, "", f"not read, because --env-file replaces it; {advice}", file=file.name)

    def _content(self, file: Path, *, is_remembered: bool) -> bytes:
        key = self._files.key_of(file)
        content = None
        if self._files.may_read(file, key) and file.exists():
            try:
                content = read_bounded(file, SPEC_BYTES_MAX, "a service file")
            except OSError as error:
                raise InvalidRequestError(f"cannot read {self._shown(file)}: {error.strerror or error}") from error
        if is_remembered:
            content = self.sources.content(key, content)
        if content is None:
            raise self._missing(file)
        if not self.budget.spend(steps=FILE_STEPS + len(str(file)), read_bytes=len(content)):
            raise Findings(self._shown(file), self.budget).over_budget(1)
        return content

    def _missing(self, file: Path) -> NotFoundError:
        hint = "specify a service.toml, a Compose file or a directory"
        return NotFoundError(f"{self._shown(file)} does not exist", hint=hint)

    def _shown(self, file: Path) -> str:
        roots = (self.root, self.root.resolve()) if self.root.is_dir() else ()
        return str(next((file.relative_to(root) for root in roots if file.is_relative_to(root)), file))


def _present(directory: Path, names: Iterable[str]) -> list[Path]:
    return [directory / name for name in names if (directory / name).is_file()]
