"""Read and write the marker, which says what Orca has sent to a directory or file. Blocks.

The app can change the marker, as it can the files. That only makes an update misjudge the app's own files.
"""

import errno
import os
import posixpath
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from node.app_data.volumes.sent_files.directory import opened
from node.app_data.volumes.sent_files.layers import Layer
from node.runtime.volume_directory import MARKER_ATTRIBUTE

_CANNOT_MARK: Final = frozenset({errno.ENOTSUP, errno.EPERM, errno.EACCES, errno.E2BIG, errno.ENOSPC, errno.ERANGE})


class Marker(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The layers that were `applied` last, and those of the updates that have `begun` since.

    Of the markers of directories inside each other, the one with the highest `sequence` is the latest. An adopted
    directory already had some of the files when Orca first sent them.
    """

    sequence: int = 0
    applied: tuple[Layer, ...] = ()
    begun: tuple[tuple[Layer, ...], ...] = ()
    is_adopted: bool = False


def read_marker(path: Path, place: str) -> Marker | None:
    """Return the marker at `path`, which is where this node has `place`; None if it has no valid one."""
    try:
        with opened(path) as descriptor:
            marker = msgspec.json.decode(os.getxattr(descriptor, MARKER_ATTRIBUTE), type=Marker)
    except OSError, ValueError:
        return None
    return _with_places(marker, lambda relative: posixpath.normpath(f"{place}/{relative}"))


def write_marker(path: Path, place: str, marker: Marker) -> None:
    """Store `marker` durably if the file system can. Its places are relative, so that it holds for a copy too."""
    relative = _with_places(marker, lambda inner: inner.removeprefix(place).lstrip("/"))
    with opened(path) as descriptor:
        try:
            os.setxattr(descriptor, MARKER_ATTRIBUTE, msgspec.json.encode(relative))
        except OSError as error:
            if error.errno not in _CANNOT_MARK:
                raise
            if read_marker(path, place) is not None:  # no marker is better than an outdated one
                os.removexattr(descriptor, MARKER_ATTRIBUTE)
        os.fsync(descriptor)


def _with_places(marker: Marker, convert: Callable[[str], str]) -> Marker:
    def moved(layers: Iterable[Layer]) -> tuple[Layer, ...]:
        return tuple(Layer(convert(layer.place), layer.blob) for layer in layers)

    return replace(marker, applied=moved(marker.applied), begun=tuple(map(moved, marker.begun)))
