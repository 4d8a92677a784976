"""Load service files from disk. Blocks; call from a thread."""

import posixpath
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from orca.errors import InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName, split_service_id
from orca.model.sources.variables import DEFAULT_FILE, VariablesReply
from orca.model.spec import ServiceSpec
from orca.specs.budget import FILE_STEPS, Budget
from orca.specs.compose_project_name import NameSources, ProjectNames, former_name, project_of
from orca.specs.env_file import Assignment, evaluate
from orca.specs.error_collector import Findings
from orca.specs.local_files import check_inside, env_errors, read_bounded, read_env_text
from orca.specs.named_pipe import read_pipe
from orca.specs.parse_tree import Node, as_table, text_at
from orca.specs.reader_types import Context, FileAccess, FileReading
from orca.specs.stored_variables import VariableSources, WatchedVariables
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.specs.text_loader import LoadedFile, read_sources, validate_readings
from orca.specs.yaml_parser import parse_documents
from orca.text import decode_text

MODULE_BYTES_MAX: Final = 256 * 2**20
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
    a project has stored, and `committed_text` a file as git has it. Untrusted files may refer to anything inside
    `fence`, which is by default their own directory.
    """

    overrides: tuple[Path, ...] = ()
    name: str = ""
    has_env_files: bool = False
    kept: Mapping[ProjectName, ProjectName] = {}
    piped: dict[Path, bytes] = {}
    env_files: tuple[Path, ...] = ()
    stored_of: Callable[[ProjectName], VariablesReply] | None = None
    committed_text: Callable[[Path], str | None] | None = None
    fence: Path | None = None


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

    In a directory, the first of these is used: `service.toml`, the files in COMPOSE_FILE, a Compose file with its
    override file, or all `services/<project>/service.toml`. The directory name is the default project for files in such
    a tree and for Compose files. A `.env` next to a Compose file supplies variables that are not in `environment`. With
    `is_foreign` (untrusted input), no path may lead outside the directory.

    Raises NotFoundError, PayloadTooLargeError (over 1 MiB per file) or InvalidSpecError.
    """
    options = compose or ComposeOptions()
    new_loader = partial(_Loader, path, project, environment or {}, profiles, options, is_foreign)

    # Unless a push or `-p` names the project, the files do, so they are first read without what it has stored.
    stored_of = options.stored_of or (lambda _project: VariablesReply())
    named = project if is_foreign else project_of(options.name)
    loader = new_loader(VariablesReply() if named is None else stored_of(named))
    readings = loader.readings()
    names = readings[0].names
    if names is None:
        return validate_readings(readings, existing)

    if named is None:
        stored = stored_of(names.project)
        if stored.variables.files or stored.variables.environment or stored.secrets:
            loader = new_loader(stored)
            readings = loader.readings()
            _check_same_project(names, readings[0].names)
    return replace(validate_readings(readings, existing), variables=loader.sources)


def _check_same_project(first: ProjectNames, second: ProjectNames | None) -> None:
    """Raise InvalidRequestError if a stored variable would take the stored values to another project."""
    if second is not None and second.project != first.project:
        raise InvalidRequestError(
            f"these files are for project {first.project}, but its stored variables name them {second.project}",
            hint=f"use `-p {first.project}`",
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
    except (OSError, ValueError, InvalidRequestError):
        return None


def _is_compose(file: Path) -> bool:
    return file.suffix.lower() in {".yaml", ".yml"} and file.is_file()


class _EnvFile(NamedTuple):
    """A file with variables, and the `key` under which its project stores it."""

    path: Path
    key: str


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
        self._base = self.root.resolve() if self.root.is_dir() else self.root.resolve().parent
        self.sources = VariableSources(self.stored.variables, frozenset(self.stored.secrets), is_commit=self.is_foreign)
        if (committed_text := self.options.committed_text) is not None:
            self.sources.committed_text = lambda key: committed_text(self._base / key)

    def readings(self) -> list[FileReading]:
        root = self.root
        if not root.is_dir():
            return [self._named([root, *self.options.overrides])]
        if (root / "service.toml").is_file():
            return [self._named([root / "service.toml"])]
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
            return self._read(files, self.environment)
        self._check(first)
        reading = self._read(files, self._variables(first.resolve().parent, self.environment))
        for file in _present(first.parent, _OVERRIDE_NAMES)[:1] if first.name in _COMPOSE_NAMES else ():
            if len(files) == 1:
                reading.findings.ignore(0, "", "not read; name it too, or deploy the directory", file=str(file))
        return reading

    def _discovered(self) -> FileReading | None:
        """Read the Compose files that `docker compose` finds in the directory, if any."""
        variables = self._variables(self.root, self.environment)
        bases, overrides = _present(self.root, _COMPOSE_NAMES), _present(self.root, _OVERRIDE_NAMES)
        if listed := variables.get("COMPOSE_FILE"):
            files = [self.root / name for name in listed.split(variables.get("COMPOSE_PATH_SEPARATOR") or ":")]
            self._check(files[0])
            reading = self._read(files, self._variables(files[0].resolve().parent, variables))
            if bases and reading.names is not None and not self.options.name:
                self._check(bases[0])
                sources = NameSources(default=self.project or "", directory=bases[0].resolve().parent.name)
                former = former_name(list(filter(None, [_peek(bases[0])])), sources, variables)
                reading.names = replace(reading.names, former=former)
            return reading
        if not bases:
            return None
        self._check(bases[0])
        if bases[0].is_symlink():
            variables = self._variables(bases[0].resolve().parent, variables)
        reading = self._read([bases[0], *overrides[:1]], variables)
        for used, *others in filter(None, (bases, overrides)):
            for file in others:
                reading.findings.ignore(0, "", f"not read, because {used.name} exists", file=self._shown(file))
        return reading

    def _read(self, files: list[Path], variables: Mapping[str, str]) -> FileReading:
        """Read one TOML file or one Compose project."""
        sources = [(self._shown(file), self._content(file)) for file in files]
        directory = files[0].resolve().parent
        listed = variables.get("COMPOSE_PROFILES", "").split(",")
        context = Context(
            findings=Findings(sources[0][0], self.budget),
            files=FileAccess(partial(self._read_file, directory), self.sources, partial(self._key, directory)),
            project=self.project or (project_of(directory.name) if directory.parent.name == _TREE else None),
            environment=variables,
            profiles=self.profiles or frozenset(filter(None, map(str.strip, listed))),
            directory=str(directory),
        )
        names = NameSources(
            forced=self.options.name, default=self.project or "", directory=directory.name, kept=self.options.kept
        )
        reading = read_sources(sources, context, names)
        reading.documents = tuple(map(str, files))
        if reading.names is not None:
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

    def _variables(self, directory: Path, known: Mapping[str, str]) -> Mapping[str, str]:
        """Return the `known` variables on top of those in the directory's `.env`, or in the files that replace it."""
        named = self._named_env_files()
        is_disabled = self.environment.get("COMPOSE_DISABLE_ENV_FILE", "").lower() in {"1", "t", "true"}
        files = named
        if not (named or self.options.has_env_files or is_disabled):
            files = [self._env_file(directory / DEFAULT_FILE)]
        lines = [self._env_lines(file, is_required=bool(named)) for file in files]
        if known is self.environment:  # a directory of COMPOSE_FILE comes second, and only adds to the first
            known = self.sources.choose([file.key for file in files] or [DEFAULT_FILE], known)

        found: dict[str, str] = {}
        for file, assignments in zip(files, lines, strict=True):
            with env_errors(file.path, self.budget):
                values = evaluate(assignments, WatchedVariables(known, self.sources.asked), found, self.budget)
            found |= {name: value for name, value in values.items() if value is not None}
        return {**found, **known}

    def _named_env_files(self) -> list[_EnvFile]:
        """Return the files that replace `.env`. Those of an earlier deploy do, unless the checkout owns a `.env`."""
        if self.options.has_env_files:
            return [self._env_file(path) for path in self.options.env_files]
        if listed := self.environment.get("COMPOSE_ENV_FILES"):
            return [self._env_file(Path(name)) for name in listed.split(",")]
        earlier = self.sources.stored.variable_files
        if earlier == (DEFAULT_FILE,):
            return []
        self._env_lines(self._env_file(self._base / DEFAULT_FILE), is_required=False)
        if DEFAULT_FILE in self.sources.owned:
            return []
        self.sources.has_earlier_choice = True
        return [_EnvFile(self._base / key, key) for key in earlier]

    def _env_file(self, path: Path) -> _EnvFile:
        return _EnvFile(path, self._key(path.parent.resolve(), path.name))

    def _env_lines(self, file: _EnvFile, *, is_required: bool) -> list[Assignment]:
        """Return the lines that apply for a file with variables, which the project may have stored."""
        path, key = file
        is_required = is_required and key not in self.sources.stored.files
        text = None
        with env_errors(path, self.budget):
            if self._may_read(path, key) and (is_required or path.is_file() or path.is_fifo()):
                text = read_env_text(path, self._piped(path))
            return self.sources.read(key, text, self.budget)

    def _piped(self, file: Path) -> bytes | None:
        """Return what a `.env` that is a named pipe has delivered. A node rejects it instead of waiting."""
        if self.is_foreign or file.name != DEFAULT_FILE or not file.is_fifo():
            return None
        if (pipe := file.resolve()) not in self.options.piped:
            self.options.piped[pipe] = read_pipe(pipe, SPEC_BYTES_MAX)
        return self.options.piped[pipe]

    def _key(self, directory: Path, path: str) -> str:
        """Return the name under which the project stores an env file. It is the same in every checkout."""
        return posixpath.normpath(posixpath.join(posixpath.relpath(directory, self._base), path))

    def _read_file(self, directory: Path, path: str) -> bytes:
        """Read a file that a service refers to."""
        if not self._may_read(directory / path, self._key(directory, path)):
            raise FileNotFoundError(path)
        return read_bounded(directory / path, MODULE_BYTES_MAX, "a file referenced by a service")

    def _may_read(self, file: Path, key: str) -> bool:
        """Raise InvalidRequestError for a file outside the pushed ones, unless a stored copy stands in for it."""
        try:
            self._check(file)
        except InvalidRequestError:
            if key not in self.sources.stored.files:
                raise
            return False
        return True

    def _content(self, file: Path) -> bytes:
        self._check(file)
        if not file.exists():
            hint = "specify a service.toml, a Compose file or a directory"
            raise NotFoundError(f"{self._shown(file)} does not exist", hint=hint)
        try:
            content = read_bounded(file, SPEC_BYTES_MAX, "a service file")
        except OSError as error:
            raise InvalidRequestError(f"cannot read {self._shown(file)}: {error.strerror or error}") from error
        if not self.budget.spend(steps=FILE_STEPS + len(str(file)), read_bytes=len(content)):
            raise Findings(self._shown(file), self.budget).over_budget(1)
        return content

    def _check(self, path: Path) -> None:
        if self.is_foreign:
            check_inside(path, self.options.fence or self.root)

    def _shown(self, file: Path) -> str:
        return str(file.relative_to(self.root) if self.root.is_dir() and file.is_relative_to(self.root) else file)


def _present(directory: Path, names: Iterable[str]) -> list[Path]:
    return [directory / name for name in names if (directory / name).is_file()]
