"""Run the container of a member under its supervisor."""

from functools import cache
from importlib.resources import files
from posixpath import basename
from typing import Final

from msgspec.structs import replace

from consensus.postgres.group import PostgresGroup
from node.runtime.image_identity import LocalImage
from orca.errors import NotAvailableError
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.volumes.storage import pinned_volumes

SUPERVISOR_FILES: Final = ("jobs.sh", "supervisor.sh")
SESSION_FILES: Final = ("session.sh",)


def supervised(spec: ServiceSpec, group: PostgresGroup | None, image: LocalImage | None) -> ServiceSpec:
    """Return `spec` with the supervisor as its entrypoint. `image` is None before a pull. Raises NotAvailableError."""
    source = spec.source
    assert isinstance(source, ContainerImage), "validation rejects a replicated Wasm module"
    if group is None:
        raise NotAvailableError("the database is no longer replicated")
    command = source.command or (image.command if image is not None else ()) or ("postgres",)
    options = command if command[0].startswith("-") else command[1:]
    entrypoint = [] if image is None else list(map(basename, image.entrypoint))
    if entrypoint not in ([], ["docker-entrypoint.sh"]) or (options != command and command[0] != "postgres"):
        raise NotAvailableError(
            f"image {source.image} does not start as the official Postgres image does, so it cannot be replicated; "
            "keep that image's ENTRYPOINT, and `postgres` as the CMD"
        )
    environment = {
        "ORCA_POSTGRES_SUPERVISOR": script(SUPERVISOR_FILES),
        "ORCA_POSTGRES_GROUP": group.id,
        "ORCA_POSTGRES_PASSWORD": group.password,
        "ORCA_POSTGRES_VOLUMES": "\n".join(one.mount.target for one in pinned_volumes(spec)),
    }
    start = ("bash", "-c", 'eval "$ORCA_POSTGRES_SUPERVISOR"', "orca-postgres")
    source = replace(source, entrypoint=start, command=options, stop_signal="SIGINT")
    return replace(spec, source=source, env=spec.env | environment)


@cache
def script(names: tuple[str, ...]) -> str:
    """Return the files as one script, without comment lines."""
    lines = [line for name in names for line in files(__package__).joinpath(name).read_text().splitlines()]
    return "\n".join(line for line in lines if not line.lstrip().startswith("#"))
