"""Read the given service files of one project, with their variables and profiles. Blocks; call from a thread."""

import posixpath
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from orca.errors import InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName
from orca.model.sources.variables import VariablesReply
from orca.specs.budget import FILE_STEPS, Budget
from orca.specs.compose_options import ComposeOptions
from orca.specs.compose_project_name import NameSources, project_of
from orca.specs.error_collector import Findings
from orca.specs.file_names import SERVICE_TREE
from orca.specs.local_files import read_bounded
from orca.specs.project_files import ProjectFiles
from orca.specs.reader_types import Context, FileAccess, FileReading
from orca.specs.stored_variables import Checkout, VariableSources, WatchedVariables
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.specs.text_loader import read_sources
from orca.text import decode_text


@dataclass
class ServiceFileReader:
    """Parses files of the project at `root`, which is a file or a directory.

    `stored` is what the project remembers, and `sources` records what this load has used. `has_earlier_files` means
    that the files are those that an earlier deploy named with `-f`.
    """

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
        self.has_earlier_files = is_directory and bool(stored.choices.files) and not (base / "service.toml").is_file()
        if self.has_earlier_files:
            base = self._directory_of_earlier_files(base)

        self.sources = VariableSources(stored, frozenset(self.stored.secrets), self._checkout_at(base), str(base))
        self.files = ProjectFiles(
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

    def read(self, files: list[Path], variables: Mapping[str, str], *, is_first_remembered: bool = True) -> FileReading:
        """Read one TOML file or one Compose project. Every checkout needs the file that leads to the project."""
        sources = [(self.shown(files[0]), self._content(files[0], is_remembered=is_first_remembered))]
        sources += [(self.shown(file), self._content(file, is_remembered=True)) for file in files[1:]]
        directory = files[0].resolve().parent
        earlier = self.sources.stored.choices
        profiles = tuple(sorted(self.profiles)) or earlier.profiles
        if not self.profiles:
            self.sources.borrowed_options.add("--profile")
        listed = "" if profiles else WatchedVariables(variables, self.sources.asked).get("COMPOSE_PROFILES") or ""
        context = Context(
            findings=Findings(sources[0][0], self.budget),
            files=FileAccess(partial(self.files.read, directory), self.sources, partial(self.files.key, directory)),
            project=self.project or (project_of(directory.name) if directory.parent.name == SERVICE_TREE else None),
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
        key = self.files.key_of(file)
        content = None
        if self.files.may_read(file, key) and file.exists():
            try:
                content = read_bounded(file, SPEC_BYTES_MAX, "a service file")
            except OSError as error:
                raise InvalidRequestError(f"cannot read {self.shown(file)}: {error.strerror or error}") from error
        if is_remembered:
            content = self.sources.content(key, content)
        if content is None:
            raise self.missing(file)
        if not self.budget.spend(steps=FILE_STEPS + len(str(file)), read_bytes=len(content)):
            raise Findings(self.shown(file), self.budget).over_budget(1)
        return content

    def missing(self, file: Path) -> NotFoundError:
        """Return the error for a service file that does not exist."""
        hint = "specify a service.toml, a Compose file or a directory"
        return NotFoundError(f"{self.shown(file)} does not exist", hint=hint)

    def shown(self, file: Path) -> str:
        """Return the name of `file` in messages: relative to `root`, if it is inside that directory."""
        roots = (self.root, self.root.resolve()) if self.root.is_dir() else ()
        return str(next((file.relative_to(root) for root in roots if file.is_relative_to(root)), file))
