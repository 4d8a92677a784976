"""`orca export`: the running specs as a service file, with the content that they reference."""

import tempfile
from collections.abc import Sequence
from pathlib import Path

import trio
from msgspec.structs import replace

from orca.client import NodeClient
from orca.client.backups import write_atomically
from orca.commands.name_resolution import select_services
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.sources.bundle_labels import unwritten_mounts, with_bundle_labels
from orca.model.sources.sent_files import with_files_labels
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec, blobs_of
from orca.specs.service_file_export import export_specs
from orca.specs.stored_content import blob_path


async def running_specs(client: NodeClient, names: Sequence[str], project: str | None) -> list[ServiceSpec]:
    """Return the specs of the named services, or else of all except generated runs. Raises NotFoundError."""
    services = select_services(names, (await client.services()).services, project)
    specs = [(await client.service(one.id)).spec for one in services]
    specs = [_without_sent_files(spec) for spec in specs if names or not is_run(spec)]
    if not specs:
        raise NotFoundError("no services to export" + (f" in project {project}" if project else ""), hint="see orca ls")
    return specs


def _without_sent_files(spec: ServiceSpec) -> ServiceSpec:
    """The file mounts a project's directories by their host paths, and a deploy of it leaves their files alone."""
    unwritten = unwritten_mounts(spec)
    mounts = tuple(replace(mount, is_data=True) if mount in unwritten else mount for mount in spec.mounts)
    return with_bundle_labels(with_files_labels(replace(spec, mounts=mounts), {}), {})


async def export_directory(client: NodeClient, specs: Sequence[ServiceSpec], directory: Path) -> None:
    """Create `directory` with a `service.toml` and its blobs, completely or not at all.

    Raises ConflictError if it exists and is not empty, or InvalidRequestError if it cannot be written.
    """
    target = trio.Path(directory)
    try:
        if await target.exists() and (not await target.is_dir() or list(await target.iterdir())):
            raise ConflictError(f"{directory} already exists; nothing was written", hint="name a new directory")
        await target.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".orca-export-", dir=directory.parent) as scratch:
            staged = trio.Path(scratch) / "export"
            await staged.mkdir()
            await _write_blobs(client, specs, staged)
            await (staged / "service.toml").touch(mode=0o600)  # it may have credentials
            await (staged / "service.toml").write_text(export_specs(specs), encoding="utf-8")
            await staged.rename(target)
    except OSError as error:
        raise InvalidRequestError(f"cannot write {directory}: {error.strerror or error}") from error


async def _write_blobs(client: NodeClient, specs: Sequence[ServiceSpec], directory: trio.Path) -> None:
    for digest, service in {digest: spec.id for spec in specs for digest in blobs_of(spec)}.items():
        path = directory / blob_path(digest)
        await path.parent.mkdir(exist_ok=True)
        async with client.service_blob(service, digest) as chunks:
            await write_atomically(Path(path), chunks)
