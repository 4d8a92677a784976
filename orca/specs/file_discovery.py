"""Choose the service files that a path stands for, as `docker compose` does. Blocks; call from a thread."""

from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from orca.errors import NotFoundError
from orca.model.sources.variables import Choices
from orca.specs.compose_overrides import peek_document
from orca.specs.compose_project_name import NameSources, former_name
from orca.specs.file_names import COMPOSE_NAMES, FILE_NAMES, OVERRIDE_NAMES, SERVICE_TREE
from orca.specs.file_reader import ServiceFileReader
from orca.specs.project_files import missing_choice
from orca.specs.reader_types import FileReading
from orca.specs.stored_variables import Checkout, WatchedVariables


def read_service_files(reader: ServiceFileReader) -> list[FileReading]:
    """Return one reading for each project at the root of `reader`. Raises NotFoundError if there is none."""
    root = reader.root
    if not root.is_dir():
        return [_read_named(reader, [root, *reader.options.overrides])]
    if (root / "service.toml").is_file():
        return [_read_named(reader, [root / "service.toml"])]
    if reader.has_earlier_files:
        return [_read_remembered(reader)]
    if (reading := _read_discovered(reader)) is not None:
        return [reading]
    found = sorted((root if root.name == SERVICE_TREE else root / SERVICE_TREE).glob("*/service.toml"))
    if not found:
        allowed = ", ".join((*FILE_NAMES, f"{SERVICE_TREE}/<project>/service.toml"))
        raise NotFoundError(
            f"{root if root.name else 'this directory'} has no service file", hint=f"expected one of {allowed}"
        )
    return [_read_named(reader, [file]) for file in found]


def _read_named(reader: ServiceFileReader, files: list[Path]) -> FileReading:
    """Read files that were named explicitly. As in Compose, no override file is added to them."""
    first = files[0]
    if first.suffix.lower() == ".toml":
        reader.sources.checkout = Checkout()  # only a Compose project remembers anything
        return reader.read(files, reader.environment)
    reader.files.check(first)
    keys = (first.resolve().name, *map(reader.files.key_of, files[1:]))
    reader.sources.choices = Choices(files=keys, directory=reader.sources.checkout.directory)
    for file in files:
        if not file.exists():  # a stored copy must not hide a mistyped name
            raise reader.missing(file)
    reading = reader.read(files, reader.files.variables(first.resolve().parent))
    if len(files) == 1 and first.name in COMPOSE_NAMES:
        for file in _present(first.parent, OVERRIDE_NAMES)[:1]:
            reading.findings.ignore(0, "", "not read; name it too, or deploy the directory", file=str(file))
    return reading


def _read_remembered(reader: ServiceFileReader) -> FileReading:
    """Read the files that an earlier deploy has named."""
    stored, base = reader.sources.stored, reader.files.base
    reader.sources.choices = replace(stored.choices, directory=reader.sources.checkout.directory)
    reader.sources.borrowed_options.add("-f")
    for key in stored.choices.files:
        if key not in stored.contents and not (base / key).exists():
            raise missing_choice("-f", key)
    return reader.read([base / key for key in stored.choices.files], reader.files.variables(base))


def _read_discovered(reader: ServiceFileReader) -> FileReading | None:
    """Read the Compose files that `docker compose` finds in the directory, if any."""
    variables = reader.files.variables(reader.root)
    settings = WatchedVariables(variables, reader.sources.asked)
    bases, overrides = _present(reader.root, COMPOSE_NAMES), _present(reader.root, OVERRIDE_NAMES)
    if listed := settings.get("COMPOSE_FILE"):
        files = [reader.root / name for name in listed.split(settings.get("COMPOSE_PATH_SEPARATOR") or ":")]
        reader.files.check(files[0])
        reading = reader.read(files, reader.files.variables(files[0].resolve().parent, variables))
        if bases and reading.names is not None and not reader.options.name:
            reader.files.check(bases[0])
            sources = NameSources(default=reader.project or "", directory=bases[0].resolve().parent.name)
            former = former_name(list(filter(None, [peek_document(bases[0])])), sources, variables)
            reading.names = replace(reading.names, former=former)
        return reading
    if not bases:
        return None
    reader.files.check(bases[0])
    if bases[0].is_symlink():
        variables = reader.files.variables(bases[0].resolve().parent, variables)
    reading = reader.read([bases[0], *_choose_override(reader, overrides)], variables, is_first_remembered=False)
    for used, *others in filter(None, (bases, overrides)):
        for file in others:
            reading.findings.ignore(0, "", f"not read, because {used.name} exists", file=reader.shown(file))
    return reading


def _choose_override(reader: ServiceFileReader, present: list[Path]) -> list[Path]:
    """Return the override file that is `present`, or else the one that the project remembers, if any."""
    stored = reader.sources.stored
    remembered = next((name for name in OVERRIDE_NAMES if name in stored.contents), None)
    name = present[0].name if present else remembered
    if name is None:
        return []
    if remembered is not None and remembered != name:  # one takes the place of the other
        reader.sources.rename(remembered, name)
    reader.sources.override = name
    return [reader.root / name]


def _present(directory: Path, names: Iterable[str]) -> list[Path]:
    return [directory / name for name in names if (directory / name).is_file()]
