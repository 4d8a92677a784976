"""Record a bind with tracked files: `PYTHONPATH=CHECKOUT python -P tests/recorded/tracked_files.py ARCHIVE`.

The archive has the bind `site`, with its marker in an extended attribute, and the node's directory `data`. The first
release of the files was applied, and a crash has interrupted the update to the second. The blob of the first is gone,
so only its kept manifest says what was sent. The app has edited one tracked file, and added one of its own.
"""

import hashlib
import io
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import trio

from node.app_data.volumes.sent_files.archives import Archives
from node.app_data.volumes.sent_files.layers import Layer
from node.app_data.volumes.sent_files.marker import Marker, write_marker
from node.store.blobs import BlobStore
from orca.commands import local_files
from orca.model.sources.sent_files import Manifest

PLACE = "/var/lib/orca-projects/wiki/site"
FIRST = {"index.php": "first", "lib/db.php": "first", "settings.php": "first"}
SECOND = FIRST | {"index.php": "second", "lib/db.php": "second"}
ON_SERVER = FIRST | {"index.php": "second", "settings.php": "edited by the app", "upload.png": "added by the app"}


def open_archives(data):
    """Return the blobs and manifests in a node's directory `data`, without other nodes to ask."""

    async def ensure(_blobs):
        await trio.lowlevel.checkpoint()

    return Archives(BlobStore(data / "blobs"), SimpleNamespace(ensure=ensure), data / "sent-files")


def write_files(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def pack(checkout, files):
    """Return the digest, the content and the manifest of the blob that a client sends for `files`."""
    write_files(checkout, files)
    tracked = (file for file in local_files.walk(checkout) if not file.is_directory)
    manifest = Manifest(files=local_files.describe(tracked, is_from_git=True), is_from_git=True)
    blob = io.BytesIO()
    local_files.pack_manifest(checkout, manifest, blob)
    return f"sha256:{hashlib.sha256(blob.getvalue()).hexdigest()}", blob.getvalue(), manifest


async def record(root):
    first_digest, _, first_manifest = pack(root / "checkout", FIRST)
    second_digest, second_blob, second_manifest = pack(root / "checkout", SECOND)

    (root / "data").mkdir()
    open_archives(root / "data").keep(PLACE, {first_digest: first_manifest, second_digest: second_manifest})
    await BlobStore(root / "data/blobs").put(second_blob, second_digest)

    write_files(root / "site", ON_SERVER)
    marker = Marker(sequence=3, applied=(Layer(PLACE, first_digest),), begun=((Layer(PLACE, second_digest),),))
    write_marker(root / "site", PLACE, marker)


def main(archive):
    with tempfile.TemporaryDirectory() as directory:
        trio.run(record, Path(directory))
        subprocess.run(["tar", "--xattrs", "-cJf", archive, "-C", directory, "site", "data"], check=True)


if __name__ == "__main__":
    main(sys.argv[1])
