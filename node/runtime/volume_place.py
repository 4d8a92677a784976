"""Where a volume's files are on this host."""

from pathlib import Path
from typing import NamedTuple


class VolumePlace(NamedTuple):
    """`directory` has no links, and is None unless the node sees the files as the workloads do.

    `mount_sources` are the Docker name or host paths by which containers mount the volume.
    """

    directory: Path | None
    mount_sources: tuple[str, ...] = ()
