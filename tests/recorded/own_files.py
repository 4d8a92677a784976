"""Record containers' kept files, as root: `PYTHONPATH=CHECKOUT python -P tests/recorded/own_files.py ARCHIVE`.

The archive has `own-files` and `set-aside-files` of a node's data directory. Each slot of `shop/web` has left a layer:
the first from a stopped container, the second as a copy that was sent ahead, and the third was set aside.
"""

import os
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import trio

from node.workloads.own_files import layers
from node.workloads.own_files.policy import SavedLayer
from node.workloads.own_files.saved_layers import SavedLayers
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


def layer_of(slot, *, is_copy=False):
    container = {"service": "shop/web", "slot": slot, "revision": 1, "template": "t1+restart-r1"}
    replica = Allocation(id="abc"[slot] * 12, node="n-1", created_at_ms=AT_MS, **container)
    return SavedLayer(replica=replica, left_at_ms=AT_MS + 60_000, has_data=True, is_copy=is_copy)


async def record(data):
    store = SavedLayers(data)
    await store.save(layer_of(0), make_layer(data / "stopped", "stopped"))

    async with layers.archive_of(make_layer(data / "live", "live"), ()) as chunks:
        await store.receive(layer_of(1, is_copy=True), chunks)

    await store.save(layer_of(2), make_layer(data / "aside", "set aside"))
    await store.set_aside(layer_of(2), None)


def main(archive):
    with tempfile.TemporaryDirectory() as directory:
        trio.run(record, Path(directory))
        tar = ["tar", "--xattrs", "--xattrs-include=trusted.*", "--numeric-owner", "-cJf", archive]
        subprocess.run([*tar, "-C", directory, "own-files", "set-aside-files"], check=True)


if __name__ == "__main__":
    main(sys.argv[1])
