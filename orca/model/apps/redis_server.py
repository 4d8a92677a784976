"""What a spec says about a Redis or Valkey server, and how that stores its data."""

import re
import shlex
from collections.abc import Sequence
from posixpath import basename
from typing import Final

from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.volumes.storage import local_volumes

SERVER_PROGRAMS: Final = frozenset({"redis-server", "valkey-server", "redict-server"})
STORAGE_SETTINGS: Final = frozenset(
    {
        "include",
        "dir",
        "dbfilename",
        "save",
        "appendonly",
        "appendfsync",
        "appendfilename",
        "appenddirname",
        "io-threads",
    }
)
_OFFICIAL_IMAGE: Final = re.compile(r"([^/]*[.:][^/]*/|(.*/)?(library|valkey)/)?(?P<name>redis|valkey)([:@][^/]*)?")
"""The makers' own images, also from a mirror. Those of others may have a start script of their own."""
_ANY_IMAGE: Final = re.compile(r"(.*/)?(redis(-stack)?(-server)?|valkey(-bundle)?|keydb|redict)([:@][^/]*)?")
_DRAGONFLY_IMAGE: Final = re.compile(r"(.*/)?dragonfly([:@][^/]*)?")
_SERVER_IN_SCRIPT: Final = re.compile(r"\b(redis|valkey|keydb|redict)-server\b(?P<arguments>.*)", re.DOTALL)


def official_program(spec: ServiceSpec) -> str:
    """Return the server that the service's image runs by default; empty unless it is an official image."""
    found = _OFFICIAL_IMAGE.fullmatch(spec.source.image) if isinstance(spec.source, ContainerImage) else None
    return "" if found is None else f"{found['name']}-server"


def server_arguments(words: Sequence[str]) -> Sequence[str] | None:
    """Return the arguments that the server gets from a container's command line; None if that runs something else."""
    if words and basename(words[0]) == "docker-entrypoint.sh":
        words = words[1:]
    if not words or words[0].startswith("-") or words[0].endswith(".conf"):
        return words
    return words[1:] if basename(words[0]) in SERVER_PROGRAMS else None


def storage_settings(arguments: Sequence[str]) -> list[tuple[str, str]]:
    """Return the storage settings among `arguments`, in order. A configuration file counts as an `include`."""
    lines: list[list[str]] = []
    for argument in arguments:
        if argument.startswith("--"):
            lines.append(argument.removeprefix("--").split(" ", 1))
        elif lines:
            lines[-1].append(argument)
        else:
            lines.append(["include", argument])

    settings = [(name.lower(), " ".join(words).strip(" \"'")) for name, *words in lines]
    return [(name, value) for name, value in settings if name in STORAGE_SETTINGS]


def is_dragonfly(spec: ServiceSpec) -> bool:
    """Return whether the service runs Dragonfly, which speaks Redis's protocol but has no append-only file."""
    return isinstance(spec.source, ContainerImage) and _DRAGONFLY_IMAGE.fullmatch(spec.source.image) is not None


def can_get_append_only_file(spec: ServiceSpec) -> bool:
    """Return whether Orca can start the service so that it writes each change to its volume before it replies."""
    arguments = server_arguments(_command_line(spec))
    if arguments is None or not official_program(spec):
        return False
    has_opted_out = _last_settings(spec, arguments).get("appendonly") == "no"
    return replies_from_memory(spec) and not has_opted_out


def replies_from_memory(spec: ServiceSpec) -> bool:
    """Return whether the service, as written, is a Redis that persists but acknowledges writes that no file has yet."""
    arguments = _arguments_however_started(spec)
    if arguments is None or "--sentinel" in arguments or spec.is_job:
        return False
    if all(volume.mount.read_only for volume in local_volumes(spec)):
        return False

    settings = _last_settings(spec, arguments)
    if settings.get("appendonly") != "yes":
        # A configuration file may turn the append-only file on, with its default of `everysec`.
        return settings.get("save") != "" or ("include" in settings and "appendonly" not in settings)

    # With `everysec`, Redis postpones its writes while a sync is running. I/O threads reply without waiting for them.
    has_one_thread = settings.get("io-threads", "unknown" if "include" in settings else "1") == "1"
    return not (settings.get("appendfsync") == "always" or (settings.get("appendfsync") == "no" and has_one_thread))


def _last_settings(spec: ServiceSpec, arguments: Sequence[str]) -> dict[str, str]:
    """Return the value that counts for each setting. Valkey's entrypoint adds a variable to the server's arguments."""
    entrypoint = spec.source.entrypoint if isinstance(spec.source, ContainerImage) else None
    has_entrypoint = entrypoint is None or "docker-entrypoint.sh" in map(basename, _command_line(spec))
    is_direct = server_arguments(_command_line(spec)) is not None
    if has_entrypoint and is_direct and official_program(spec) == "valkey-server":
        arguments = (*arguments, *spec.env.get("VALKEY_EXTRA_FLAGS", "").split())
    return {name: value.lower() for name, value in storage_settings(arguments)}


def _command_line(spec: ServiceSpec) -> tuple[str, ...]:
    source = spec.source
    return (*(source.entrypoint or ()), *(source.command or ())) if isinstance(source, ContainerImage) else ()


def _arguments_however_started(spec: ServiceSpec) -> Sequence[str] | None:
    """Return the server's arguments as far as they are visible, even in a script; None if it runs no such server."""
    words = _command_line(spec)
    if words and basename(words[0]) in SERVER_PROGRAMS:
        return words[1:]
    if not isinstance(spec.source, ContainerImage) or not _ANY_IMAGE.fullmatch(spec.source.image):
        return None

    if (arguments := server_arguments(words)) is not None:
        return arguments

    script = " ".join(words)
    found = _SERVER_IN_SCRIPT.search(script)
    if found is None:
        return None if re.search(r"(redis|valkey|redict)-(cli|sentinel)", script) else words
    try:
        return shlex.split(found["arguments"])
    except ValueError:
        return ()
