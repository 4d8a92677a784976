"""Load the service files for `deploy` and `plan`. Blocks; call from a thread."""

import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from orca.cli.services.mounted_files import remembered_bundles, with_remembered_files
from orca.commands.bind_choice import BindChoice
from orca.commands.config_bundles import check_sources, ship_config
from orca.commands.deploy import DeployInput, join_inputs
from orca.errors import InvalidRequestError, InvalidSpecError, Problem
from orca.model.ids import ProjectName, ServiceId
from orca.model.spec.service import ServiceSpec
from orca.specs.compose_options import ComposeOptions
from orca.specs.compose_overrides import is_override_of
from orca.specs.compose_project_name import ProjectNames
from orca.specs.error_collector import is_over_budget
from orca.specs.file_loader import load_path
from orca.specs.local_files import read_bounded, read_env_files
from orca.specs.relative_binds import RelativeBind
from orca.specs.stored_variables import VariableSources
from orca.specs.text_loader import LoadedFile, load_text
from orca.specs.unread_files import find_unread_files

STDIN_BYTES_MAX: Final = 2**20
FILE_BYTES_MAX: Final = 256 * 2**20
_UNREAD_SHOWN: Final = 10


class FileOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Loading options: the default `project`, and `profiles` and variables for Compose files.

    `is_foreign` marks untrusted files, which may not refer to anything outside their directory. `compose_files` are
    merged into one project, like those of `docker compose -f`. With `prune`, they cannot rely on deployed services.
    With `compose.env_files`, `environment` includes their values, and `shell` is the part without them. `forget`
    names what the projects no longer remember.
    """

    project: ProjectName | None = None
    profiles: frozenset[str] = frozenset()
    environment: dict[str, str] = {}
    shell: dict[str, str] = {}
    is_foreign: bool = False
    prune: bool = False
    compose_files: tuple[str, ...] = ()
    forget: tuple[str, ...] = ()
    compose: ComposeOptions = msgspec.field(default_factory=ComposeOptions)


class LoadedInput(msgspec.Struct, frozen=True, kw_only=True):
    """What to deploy, the Compose projects among it, and the files and services that were passed over.

    `binds` are the mounts with relative paths, and `service_files` the absolute paths of the files that have them.
    `files` are as they were read.
    """

    given: DeployInput
    projects: tuple[ProjectNames, ...]
    unread: tuple[Path, ...] = ()
    disabled: frozenset[ServiceId] = frozenset()
    binds: tuple[RelativeBind, ...] = ()
    service_files: tuple[str, ...] = ()
    variables: tuple[tuple[ProjectName, VariableSources], ...] = ()
    files: tuple[LoadedFile, ...] = ()


def read_environment(env_files: Sequence[str], environ: Mapping[str, str]) -> dict[str, str]:
    """Merge `env_files` in order, then `environ` on top. Raises InvalidRequestError with the file and line."""
    try:
        return {**read_env_files(map(Path, env_files), environ), **environ}
    except InvalidSpecError as error:
        raise InvalidRequestError(str(error.problems[0])) from error


def load_files(paths: Sequence[str], options: FileOptions, existing: Sequence[ServiceSpec] = ()) -> DeployInput:
    """Return the deploy of `load_input`, with its read-only binds shipped."""
    return with_shipped_binds(load_input(paths, options, existing), BindChoice(), fence_of(paths, options)).given


def with_shipped_binds(loaded: LoadedInput, choice: BindChoice, fence: Path | None) -> LoadedInput:
    """Return `loaded` with bundles for its relative binds. Raises InvalidRequestError."""
    remembered = remembered_bundles(loaded.files, fence, choice)
    given = ship_config(loaded.given, loaded.binds, choice, checkout=fence, remembered=remembered)
    return msgspec.structs.replace(loaded, given=with_remembered_files(loaded.files, given, fence))


def load_input(paths: Sequence[str], options: FileOptions, existing: Sequence[ServiceSpec] = ()) -> LoadedInput:
    """Load `paths` and `options.compose_files` as a single deploy; `-` is stdin. No bind is shipped yet.

    Services may depend on services in the other files and in `existing`. Raises InvalidSpecError with the problems of
    all files, or NotFoundError for a missing path.
    """
    groups = _group(paths, options.compose_files)
    stdin = _read_stdin() if ("-",) in groups else b""
    loaded: dict[tuple[str, ...], LoadedFile] = {}
    problems: tuple[Problem, ...] = ()
    for _ in range(2):  # the second pass resolves references between files
        problems = ()
        known = {spec.id: spec for spec in existing}
        known.update({spec.id: spec for one in loaded.values() for spec in one.specs})
        for files in groups:
            if files in loaded:
                continue
            try:
                loaded[files] = _load(files, stdin, options, tuple(known.values()))
            except InvalidSpecError as error:
                if is_over_budget(error):
                    raise
                problems += error.problems or (Problem(message=error.message, file=files[0]),)
        if not problems:
            break
    if problems:
        count = f"{len(problems)} problem{'' if len(problems) == 1 else 's'}"
        raise InvalidSpecError(f"{count} in the service files; nothing was changed", problems=problems)
    return _combine(loaded, checkout=fence_of(paths, options))


def fence_of(paths: Sequence[str], options: FileOptions) -> Path | None:
    """Return the directory that untrusted files may not lead out of; None for trusted ones."""
    return (options.compose.fence or Path(paths[0])) if options.is_foreign else None


def _combine(loaded: Mapping[tuple[str, ...], LoadedFile], *, checkout: Path | None) -> LoadedInput:
    """Make one deploy of the `loaded` groups of files."""
    given = join_inputs(
        [
            DeployInput(
                specs=one.specs,
                blobs=one.blobs,
                secrets=one.secrets,
                builds=one.builds,
                credentials=one.credentials,
            )
            for one in loaded.values()
        ]
    )
    read = [path for one in loaded.values() for path in (*one.documents, *one.sources)]
    unread = {files: find_unread_files(Path(files[0]), read) for files in loaded if files != ("-",)}
    warnings = tuple(str(problem) for file in loaded.values() for problem in file.ignored)
    for files, found in unread.items():
        warnings += _unread_warning(Path(files[0]), loaded[files], found, is_pushed=checkout is not None)
    given = msgspec.structs.replace(given, warnings=warnings)
    binds = [bind for one in loaded.values() for bind in one.relative_binds]
    check_sources(given.specs, [path for one in loaded.values() for path in one.sources])
    return LoadedInput(
        given=given,
        files=tuple(loaded.values()),
        projects=tuple(dict.fromkeys(one.names for one in loaded.values() if one.names is not None)),
        unread=tuple(dict.fromkeys(file for found in unread.values() for file in found)),
        disabled=frozenset(service for one in loaded.values() for service in one.disabled),
        binds=tuple(binds),
        service_files=tuple(os.path.realpath(one.documents[0] if one.documents else ".") for one in loaded.values()),
        variables=tuple((one.names.project, one.variables) for one in loaded.values() if one.names and one.variables),
    )


def _unread_warning(path: Path, loaded: LoadedFile, unread: Sequence[Path], *, is_pushed: bool) -> tuple[str, ...]:
    """Name the files that the choice among those of a directory left out, unless the loader already has."""
    if not path.is_dir() or (loaded.variables is not None and "-f" in loaded.variables.borrowed_options):
        return ()
    mentioned = {one.file for one in loaded.ignored}
    names = [name for one in unread if (name := str(one.relative_to(path))) not in mentioned]
    if not names:
        return ()
    more = f" and {len(names) - _UNREAD_SHOWN} more" if len(names) > _UNREAD_SHOWN else ""
    used = ", ".join(os.path.relpath(one, path) for one in loaded.documents[:_UNREAD_SHOWN])
    remedy = "use one Compose file with `include` and `x-orca`" if is_pushed else "name each one on the command line"
    return (f"{', '.join(names[:_UNREAD_SHOWN])}{more}: not read, only {used}; to deploy more files, {remedy}",)


def _group(paths: Sequence[str], compose_files: Sequence[str]) -> list[tuple[str, ...]]:
    """Group the files that are merged: all `compose_files`, and each path with the override files that follow it."""
    if "-" in compose_files and len(compose_files) > 1:
        raise InvalidRequestError("standard input cannot be merged with other files", hint="save it to a file")
    groups = [tuple(compose_files)] if compose_files else []
    for path in dict.fromkeys(paths):
        if groups and is_override_of(Path(path), Path(groups[-1][0])):
            groups[-1] += (path,)
        else:
            groups.append((path,))
    if len(compose_files) > 1 and Path(compose_files[0]).is_dir():
        raise InvalidRequestError(f"{compose_files[0]} is a directory", hint="name each Compose file with -f")
    return groups


def _load(files: tuple[str, ...], stdin: bytes, options: FileOptions, existing: tuple[ServiceSpec, ...]) -> LoadedFile:
    if files != ("-",):
        return load_path(
            Path(files[0]),
            project=options.project,
            environment=options.shell if options.compose.env_files else options.environment,
            profiles=options.profiles,
            existing=existing,
            is_foreign=options.is_foreign,
            compose=msgspec.structs.replace(options.compose, overrides=tuple(map(Path, files[1:]))),
        )
    here = Path.cwd()
    return load_text(
        stdin,
        filename="standard input",
        project=options.project,
        read_file=lambda name: read_bounded(here / name, FILE_BYTES_MAX, "a file referenced by a service"),
        environment=options.environment,
        profiles=options.profiles,
        directory=str(here),
        existing=existing,
        project_name=options.compose.name,
    )


def _read_stdin() -> bytes:
    if os.isatty(sys.stdin.fileno()):
        sys.stderr.write("reading a service file from the terminal; press Ctrl-D to finish\n")
    return sys.stdin.buffer.read(STDIN_BYTES_MAX + 1)
