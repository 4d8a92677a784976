"""Resolve an ambiguous short name to the project of the working directory."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from orca.cli.output.console import Console
from orca.errors import OrcaError
from orca.specs.file_loader import projects_in
from orca.specs.file_names import FILE_NAMES


def choose(console: Console, reported: set[str], ids: Sequence[str]) -> str | None:
    """Return the only one of `ids` in the directory's project, or None. Says so, unless it is in `reported`."""
    projects: frozenset[str] = frozenset()
    with suppress(OrcaError, OSError):  # the name stays ambiguous, which the command reports
        if (directory := _project_directory(Path.cwd())) is not None:
            projects = projects_in(directory, console.environ)
    own = [name for name in ids if name.partition("/")[0] in projects]
    if len(own) != 1:
        return None
    if own[0] not in reported:
        reported.add(own[0])
        console.note(f"using {own[0]}, from the project in {directory}", "dim")
    return own[0]


def _project_directory(start: Path) -> Path | None:
    """Return the nearest directory with a service file, from `start` up to the root of its Git repository."""
    for directory in (start, *start.parents):
        if any((directory / name).is_file() for name in FILE_NAMES):
            return directory
        if (directory / ".env").is_file() and b"COMPOSE_FILE" in (directory / ".env").read_bytes():
            return directory
        if (directory / ".git").exists():
            break
    return None
