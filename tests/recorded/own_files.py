"""Record containers' kept files, as root: `PYTHONPATH=CHECKOUT python -P tests/recorded/own_files.py ARCHIVE`.

The archive has `own-files` and `set-aside-files` of a node's data directory. Each slot of `shop/web` has left a layer:
the first from a stopped container, the second as the copy of a running one, and the third was set aside.
"""

import os
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import trio

from node.workloads.own_files import layers
from node.workloads.own_files.parcels import Parcels
from node.workloads.own_files.policy import Parcel
from orca.model.replicas.allocation import Allocation

AT_MS = 1_700_000_000_000


def make_layer(layer, text):
    """Write a file, and the overlay's records of a deleted file and of a replaced directory."""
    (layer / "app/replaced").mkdir(parents=True)
    (layer / "app/key").write_text(text)
    (layer / "app/key").chmod(0o600)
    os.chown(layer / "app/key", 70, 70)
    os.mknod(layer / "app/deleted", stat.S_IFCHR)
    os.setxattr(layer / "app/replaced", "trusted.overlay.opaque", b"y")
    return layer


def parcel_of(slot, *, is_live=False):
    container = {"service": "shop/web", "slot": slot, "revision": 1, "template": "t1+restart-r1"}
    replica = Allocation(id="abc"[slot] * 12, node="n-1", created_at_ms=AT_MS, **container)
    return Parcel(replica=replica, left_at_ms=AT_MS + 60_000, has_data=True, is_live=is_live)


async def record(data):
    parcels = Parcels(data)
    await parcels.pack(parcel_of(0), make_layer(data / "stopped", "stopped"))

    async with layers.archive_of(make_layer(data / "live", "live"), (), is_live=True) as chunks:
        await parcels.receive(parcel_of(1, is_live=True), chunks)

    await parcels.pack(parcel_of(2), make_layer(data / "aside", "set aside"))
    await parcels.set_aside(parcel_of(2))


def main(archive):
    with tempfile.TemporaryDirectory() as directory:
        trio.run(record, Path(directory))
        tar = ["tar", "--xattrs", "--xattrs-include=trusted.*", "--numeric-owner", "-cJf", archive]
        subprocess.run([*tar, "-C", directory, "own-files", "set-aside-files"], check=True)


if __name__ == "__main__":
    main(sys.argv[1])
