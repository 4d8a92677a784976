"""The messages with which a deploy asks the node that has a directory what would happen to its files."""

from collections.abc import Awaitable, Callable, Collection
from typing import Final

import msgspec

from node.app_data.volumes.sent_files.changes import AppFile
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from orca.model.ids import NodeId, ProjectName
from orca.model.sources.directories import Permissions

TIMEOUT_S: Final = 25.0
_NAMES_SHOWN: Final = 10


class FileList(msgspec.Struct, frozen=True, kw_only=True):
    """A `count` of files, and the `names` of the first. A mount of a single file has the empty name."""

    count: int = 0
    names: tuple[str, ...] = ()

    @classmethod
    def of(cls, paths: Collection[bytes]) -> FileList:
        """Return the list of `paths`."""
        names = tuple(path.decode(errors="replace") for path in sorted(paths)[:_NAMES_SHOWN])
        return cls(count=len(paths), names=names)

    @property
    def text(self) -> str:
        """The list for a message."""
        more = f" and {self.count - len(self.names)} more" if self.count > len(self.names) else ""
        return ", ".join(name or "the file" for name in self.names) + more


def describe_app_files(files: Collection[AppFile]) -> dict[str, str | None]:
    """Return the first of `files` in the form that a response has."""
    described = {}
    for path, beside in sorted(files, key=lambda file: file.path)[:_NAMES_SHOWN]:
        described[path.decode(errors="replace")] = None if beside is None else beside.decode(errors="replace")
    return described


class ReviewRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Asks about the encoded `manifests`, each at its place in `place`, and for the permissions of `directories`.

    Services can write to the `writable` places. With `is_about_writes`, it only asks whether an app has written to the
    single file at `place`.
    """

    project: ProjectName
    place: str
    manifests: tuple[tuple[str, bytes], ...]
    equals_seed: bool = False
    directories: tuple[str, ...] = ()
    writable: tuple[str, ...] = ()
    is_about_writes: bool = False


class ReviewResponse(msgspec.Struct, frozen=True, kw_only=True):
    """What an update would do; see `Changes`. The origin of the files is not known if Orca has no record of any.

    `changed_at_ms` is when the files that had to be compared last changed. `app_files` has some of the `conflicts`,
    each with the server's file beside it, or with None if it is open. `overwritten` and `erased` are the files in
    writable places that are replaced and deleted.
    """

    is_origin_known: bool = True
    changed_at_ms: int = 0
    updated: FileList = FileList()
    deleted: FileList = FileList()
    conflicts: FileList = FileList()
    kept: FileList = FileList()
    permissions: dict[str, Permissions] = {}
    app_files: dict[str, str | None] = {}
    overwritten: FileList = FileList()
    erased: FileList = FileList()
    is_written: bool = False


_read_request: Final = reader(msgspec.msgpack.Decoder(ReviewRequest), "request to review files")
_read_response: Final = reader(msgspec.msgpack.Decoder(ReviewResponse), "review of files")


def review_rpc(
    mesh: Mesh, review: Callable[[NodeId, ReviewRequest], Awaitable[ReviewResponse]]
) -> Rpc[ReviewRequest, ReviewResponse]:
    """Return the client, and the server that responds with `review`."""
    return Rpc(mesh, Purpose.SENT_FILES, review, _read_request, _read_response, timeout_s=TIMEOUT_S)
