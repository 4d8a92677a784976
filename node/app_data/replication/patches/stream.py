"""Join patches into a stream that a standby's writer applies. No I/O."""

import hashlib
from collections.abc import Iterable

from node.app_data.replication.send_stream.commands import MAGIC, Attribute, Kind, encode_command


def patched_stream(name: str, base_id: bytes, patches: Iterable[bytes], mount: str = "") -> bytes:
    """Return the stream that creates the snapshot `name` from the one that has `base_id` on the owner.

    `mount` is that of the ownership, which tells two histories with the same names apart.
    """
    # Every standby derives the same identity. So after a takeover, the new owner can send the others an increment.
    own_id = hashlib.blake2b(f"{mount} {name}".encode(), digest_size=len(base_id)).digest()
    origin: dict[Attribute, bytes | int] = {
        Attribute.PATH: name.encode(),
        Attribute.UUID: own_id,
        Attribute.CTRANSID: 0,
        Attribute.CLONE_UUID: base_id,
    }
    return b"".join((MAGIC, encode_command(Kind.SNAPSHOT, origin), *patches, encode_command(Kind.END, {})))
