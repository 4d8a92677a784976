"""References by digest to content that a cluster already stores, as `orca export` writes them."""

import re
from typing import Final

from orca.model.ids import BlobDigest
from orca.specs.error_collector import shown
from orca.specs.reader_types import Context
from orca.specs.typed_cursor import Item

_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}")


def blob_path(digest: BlobDigest) -> str:
    """Return the path of an exported blob, relative to the service file."""
    return f"blobs/{digest.replace(':', '-')}"


def read_digest(item: Item, context: Context) -> BlobDigest | None:
    """Read a digest. If its content is next to the service file, it is uploaded with the deploy."""
    text = item.text()
    if text is None:
        return None
    if not _DIGEST.fullmatch(text):
        item.refuse(f"invalid digest {shown(text)}", "sha256: and 64 hex digits, as written by `orca export`")
        return None
    digest = BlobDigest(text)
    if context.directory is None:
        return digest
    content = context.files.load(item, blob_path(digest), is_required=False, is_inline=False, is_remembered=False)
    if content is not None and context.files.keep(content) != digest:
        item.refuse(
            f"{blob_path(digest)} does not match its digest", "the unchanged file, or a path instead of a digest"
        )
    return digest
