"""Find the bind mounts that a service file gives relative to itself."""

from collections.abc import Iterator

import msgspec

from orca.model.ids import ServiceId
from orca.model.spec.service import MountKind, MountSpec
from orca.specs.reader_types import ReadService


class RelativeBind(msgspec.Struct, frozen=True, kw_only=True):
    """A bind mount as written in the file at `where`. `asks_to_write`: it says `rw` or `read_only: false`."""

    service: ServiceId
    mount: MountSpec
    written: str
    where: str
    asks_to_write: bool


def relative_binds(service: ReadService, filename: str) -> Iterator[RelativeBind]:
    """Yield the bind mounts of `service` whose source is a relative path."""
    for index, mount in enumerate(service.spec.mounts):
        if mount.kind is not MountKind.BIND or mount.shared or mount.content is not None:
            continue
        item = service.origin(f"mounts[{index}]")
        value = item.node.value
        if isinstance(value, dict):
            written, asks_to_write = str(value["source"].value), "read_only" in value and not mount.read_only
        else:
            written, *rest = str(value).split(":")
            asks_to_write = "rw" in rest[-1].split(",")
        if not written.startswith(("/", "~")):
            where = f"{item.node.file or filename}:{item.line}"
            yield RelativeBind(
                service=service.id, mount=mount, written=written, where=where, asks_to_write=asks_to_write
            )
