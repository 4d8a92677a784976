"""Put `start.sh` in front of the command of a Redis or Valkey container."""

import shlex
from functools import cache
from importlib.resources import files

from msgspec.structs import replace

from consensus.state.cluster import ServiceRecord
from node.runtime.image_identity import LocalImage
from orca.model.apps.redis_server import official_program, server_arguments, storage_settings
from orca.model.images.pins import image_of
from orca.model.spec.service import ContainerImage, ServiceSpec


def with_append_only_file(spec: ServiceSpec, record: ServiceRecord, image: LocalImage | None) -> ServiceSpec:
    """Return `spec` with the script as its entrypoint. `image` is None before a pull."""
    source = spec.source
    assert isinstance(source, ContainerImage), "only a container gets an append-only file"
    if source.entrypoint is not None:
        entrypoint = source.entrypoint
        command = source.command or ()
    elif image is None or image.is_opaque:
        entrypoint = ("docker-entrypoint.sh",)
        command = source.command or (official_program(spec),)
    else:
        entrypoint = image.entrypoint
        command = source.command or image.command

    arguments = server_arguments((*(source.entrypoint or ()), *command)) or ()
    words = (*entrypoint, *command)
    environment = {
        "ORCA_REDIS_START": _script(),
        "ORCA_REDIS_SETTINGS": "\n".join(f"{name} {value}" for name, value in storage_settings(arguments)),
        "ORCA_REDIS_LAUNCHER": shlex.join(words[: len(words) - len(arguments)]),
        "ORCA_REDIS_SINCE": str(_append_only_since_ms(record, source.image)),
        "ORCA_REDIS_FAILS_OVER": "yes" if spec.fails_over else "no",
    }
    start = ("sh", "-c", 'eval "$ORCA_REDIS_START"', "orca-redis")
    source = replace(source, entrypoint=start, command=words)
    return replace(spec, source=source, env=spec.env | environment)


def _append_only_since_ms(record: ServiceRecord, image: str) -> int:
    """Return a time that rises whenever the server may have run without an append-only file."""
    since_ms: int = record.created_at_ms
    for revision in record.revisions:
        # Another image may have had no shell.
        if not revision.spec.has_append_only_file or image_of(revision.spec) != image:
            since_ms = max(since_ms, revision.at_ms + 1)
    return since_ms


@cache
def _script() -> str:
    return files(__package__).joinpath("start.sh").read_text()
