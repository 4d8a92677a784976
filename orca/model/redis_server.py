"""What a spec says about a Redis or Valkey server, and how that stores its data."""

import re
import shlex
from collections.abc import Sequence
from posixpath import basename
from typing import Final

from orca.model.spec import ContainerImage, ServiceSpec
from orca.model.storage import local_volumes

SERVER_PROGRAMS: Final = frozenset({"redis-server", "valkey-server"})
DATA_DIRECTORY: Final = "/data"
"""Where the official images keep their data. Most of them declare it as a volume."""
STORAGE_SETTINGS: Final = frozenset(
    {"include", "dir", "dbfilename", "save", "appendonly", "appendfsync", "appendfilename", "appenddirname"}
)
_OFFICIAL_IMAGE: Final = re.compile(r"([^/]*[.:][^/]*/|(.*/)?(library|valkey)/)?(?P<name>redis|valkey)([:@][^/]*)?")
"""The makers' own images, also from a mirror. Those of others may have no shell, or a start script of their own."""
_ANY_IMAGE: Final = re.compile(r"(.*/)?(redis(-stack)?(-server)?|valkey(-bundle)?|keydb)([:@][^/]*)?")
_SERVER_IN_SCRIPT: Final = re.compile(r"\b(redis|valkey|keydb)-server\b(?P<arguments>.*)", re.DOTALL)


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


def storage_settings(arguments: Sequence[str]) -> dict[str, str]:
    """Return the last value of each storage setting among `arguments`. A configuration file counts as an `include`."""
    values: dict[str, list[str]] = {}
    name = "include"
    for argument in arguments:
        if argument.startswith("--"):
            name, _, value = argument.removeprefix("--").partition(" ")
            name = name.lower()
            values[name] = [value]
        else:
            values.setdefault(name, []).append(argument)
    return {name: " ".join(words).strip(" \"'") for name, words in values.items() if name in STORAGE_SETTINGS}


def can_get_append_only_file(spec: ServiceSpec) -> bool:
    """Return whether Orca can start the service so that it writes each change to its volume before it replies."""
    arguments = server_arguments(_command_line(spec))
    if arguments is None or not official_program(spec):
        return False
    has_opted_out = storage_settings(arguments).get("appendonly", "").lower() == "no"
    return replies_from_memory(spec) and not has_opted_out


def replies_from_memory(spec: ServiceSpec) -> bool:
    """Return whether the service, as written, is a Redis that persists but acknowledges writes that no file has yet."""
    arguments = _arguments_however_started(spec)
    if arguments is None or "--sentinel" in arguments or spec.is_job:
        return False
    if all(volume.mount.read_only for volume in local_volumes(spec)):
        return False

    settings = {name: value.lower() for name, value in storage_settings(arguments).items()}
    if settings.get("appendonly") == "yes":
        # With the default, `everysec`, Redis postpones its writes for up to two seconds while a sync is running.
        return settings.get("appendfsync") not in {"always", "no"}
    return settings.get("save") != ""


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
        return None if re.search(r"(redis|valkey)-(cli|sentinel)", script) else words
    try:
        return shlex.split(found["arguments"])
    except ValueError:
        return ()
