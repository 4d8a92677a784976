"""Load the services of a file or directory, with what its project has stored. Blocks; call from a thread."""

from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from orca.errors import InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName, split_service_id
from orca.model.sources.variables import ProjectVariables, VariablesReply
from orca.model.spec.service import ServiceSpec
from orca.specs.compose_options import ComposeOptions
from orca.specs.compose_project_name import ProjectNames, project_of
from orca.specs.file_discovery import read_service_files
from orca.specs.file_reader import ServiceFileReader
from orca.specs.text_loader import LoadedFile, validate_readings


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
    new_reader = partial(ServiceFileReader, path, project, environment or {}, profiles, options, is_foreign)

    # Unless a push or `-p` names the project, the files do, so they are first read without what it has stored.
    stored_of = options.stored_of or (lambda _project: VariablesReply())
    named = project if is_foreign else project_of(options.name)
    reader = new_reader(VariablesReply() if named is None else stored_of(named))
    try:
        readings = read_service_files(reader)
    except NotFoundError:
        # The directory may have only files with other names, which its project remembers.
        named = None if named or not path.is_dir() else project or project_of(path.resolve().name)
        if named is None or not stored_of(named).variables.choices.files:
            raise
        reader = new_reader(stored_of(named))
        readings = read_service_files(reader)
        _check_same_project(named, readings[0].names)
    names = readings[0].names
    if names is None:
        return validate_readings(readings, existing)

    if named is None and ((stored := stored_of(names.project)).variables != ProjectVariables() or stored.secrets):
        reader = new_reader(stored)
        readings = read_service_files(reader)
        _check_same_project(names.project, readings[0].names)
    return replace(validate_readings(readings, existing), variables=reader.sources)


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
    is_foreign = (directory / ".env").is_fifo()
    reader = ServiceFileReader(directory, None, environment, frozenset(), ComposeOptions(), is_foreign)
    readings = read_service_files(reader)
    services = [service.id for reading in readings for service in reading.services]
    services += [service for reading in readings for service in reading.disabled]
    return frozenset(split_service_id(service)[0] for service in services)
