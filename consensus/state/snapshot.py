"""The versioned, compressed and checksummed encoding of a `ClusterState`.

    "orca-state" | format (1) | SHA-256 of the rest (32) | schema (4) | zlib stream of chunks

Each chunk has a 4-byte length prefix. The scalar fields come first, then each table in order in chunks of at most
`_CHUNK_RECORDS` records, then an empty chunk. Chunking lets other threads run: msgspec holds the GIL, so encoding or
decoding a large state in one call would stall the whole node.

The SHA-256 verifies the bytes, even if parts of the snapshot came from different nodes. The schema is uncompressed so
that an older release can check it before reading anything else.
"""

import hashlib
import zlib
from collections.abc import Iterator
from typing import Any, Final, get_origin

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.commands import base
from orca.errors import UNREADABLE, StoreCorruptError, StoreFullError

_MAGIC: Final = b"orca-state"
_FORMAT: Final = 2
_HASH_AT: Final = len(_MAGIC) + 1
_SCHEMA_AT: Final = _HASH_AT + 32
_BODY_AT: Final = _SCHEMA_AT + 4
_CHUNK_RECORDS: Final = 256
_SIZE_MAX: Final = 1 << 30
_READ_BYTES: Final = 64 * 1024
_RECOVERY_HINT: Final = "move the data directory aside and join again, or restore a backup if no other node is left"

_FIELDS: Final = {field.name: field.type for field in msgspec.structs.fields(ClusterState)}
_MAY_BE_ABSENT: Final = {field.name for field in msgspec.structs.fields(ClusterState) if field.default is None}
"""Fields added later, which older snapshots lack."""
_TABLES: Final[dict[str, msgspec.msgpack.Decoder[dict[Any, Any]]]] = {
    name: msgspec.msgpack.Decoder(kind) for name, kind in _FIELDS.items() if get_origin(kind) is dict
}
_VALUES: Final = msgspec.defstruct(
    "_Values",
    [
        (name, kind, None) if name in _MAY_BE_ABSENT else (name, kind)
        for name, kind in _FIELDS.items()
        if name not in _TABLES
    ],
    forbid_unknown_fields=True,
    frozen=True,
    kw_only=True,
)
_values_decoder = msgspec.msgpack.Decoder(_VALUES)
_piece_decoder = msgspec.msgpack.Decoder(tuple[str, msgspec.Raw])
_encoder = msgspec.msgpack.Encoder()


def encode_snapshot(state: ClusterState) -> bytes:
    """Encode `state`. In a thread, pass a frozen state.

    Raises StoreFullError if it is too large for any release to read back.
    """
    deflater = zlib.compressobj(level=1)
    parts: list[bytes] = []
    size = 0
    for piece in _chunks(state):
        size += 4 + len(piece)
        if size > _SIZE_MAX:
            raise StoreFullError(f"the cluster state exceeds {_SIZE_MAX} bytes and cannot be stored; remove services")
        parts.append(deflater.compress(len(piece).to_bytes(4, "big")))
        parts.append(deflater.compress(piece))
    parts.append(deflater.compress(bytes(4)))
    parts.append(deflater.flush())
    body = state.schema.to_bytes(4, "big") + b"".join(parts)
    return b"".join((_MAGIC, bytes([_FORMAT]), hashlib.sha256(body).digest(), body))


def _chunks(state: ClusterState) -> Iterator[bytes]:
    yield _encoder.encode(_VALUES(**{name: getattr(state, name) for name in _FIELDS if name not in _TABLES}))
    for name in _TABLES:
        items = list(getattr(state, name).items())
        for start in range(0, len(items), _CHUNK_RECORDS):
            yield _encoder.encode((name, dict(items[start : start + _CHUNK_RECORDS])))


def decode_snapshot(snapshot: bytes) -> ClusterState:
    """Decode a snapshot.

    Raises StoreCorruptError if it is not a snapshot, is corrupt, or comes from a newer release.
    """
    if snapshot[: len(_MAGIC)] != _MAGIC:
        raise StoreCorruptError(f"not a snapshot of an Orca cluster's state; {_RECOVERY_HINT}")
    if len(snapshot) < _BODY_AT:
        raise StoreCorruptError(
            f"the snapshot is truncated in its header, after {len(snapshot)} bytes; {_RECOVERY_HINT}"
        )
    written = snapshot[len(_MAGIC)]
    if written != _FORMAT:
        remedy = "update this node" if written > _FORMAT else "only pre-release versions wrote that format"
        raise StoreCorruptError(f"the snapshot has format {written}, this release reads {_FORMAT}; {remedy}")
    if hashlib.sha256(memoryview(snapshot)[_SCHEMA_AT:]).digest() != snapshot[_HASH_AT:_SCHEMA_AT]:
        raise StoreCorruptError(f"the snapshot's checksum does not match its content; {_RECOVERY_HINT}")
    schema = int.from_bytes(snapshot[_SCHEMA_AT:_BODY_AT], "big")
    if schema > base.SCHEMA:
        raise StoreCorruptError(
            f"the snapshot has schema {schema}, but this release supports {base.SCHEMA}; update this node, its "
            "data is intact"
        )
    try:
        state = _read_state(_read_chunks(memoryview(snapshot)[_BODY_AT:]))
    except (zlib.error, *UNREADABLE) as error:
        raise StoreCorruptError(f"the snapshot cannot be read: {error}; {_RECOVERY_HINT}") from error
    if state.schema != schema:
        raise StoreCorruptError(
            f"the snapshot has schema {schema} in its header and {state.schema} in its body; {_RECOVERY_HINT}"
        )
    return state


def _read_state(pieces: Iterator[bytes]) -> ClusterState:
    values = _values_decoder.decode(next(pieces, b""))
    tables: dict[str, dict[Any, Any]] = {name: {} for name in _TABLES}
    for piece in pieces:
        name, records = _piece_decoder.decode(piece)
        if name not in _TABLES:
            raise StoreCorruptError(f"the snapshot has an unknown table {name!r:.80}; {_RECOVERY_HINT}")
        tables[name].update(_TABLES[name].decode(records))
    fields: dict[str, Any] = {**msgspec.structs.asdict(values), **tables}
    return ClusterState(**fields)


def _read_chunks(body: memoryview) -> Iterator[bytes]:
    """Yield the chunks in `body`, decompressing incrementally."""
    inflater = zlib.decompressobj()
    buffer = bytearray()
    place, total, is_whole = 0, 0, False
    while place < len(body) or inflater.unconsumed_tail:
        packed = inflater.unconsumed_tail or body[place : place + _READ_BYTES]
        place += 0 if inflater.unconsumed_tail else len(packed)
        plain = inflater.decompress(packed, _SIZE_MAX)
        total += len(plain)
        buffer += plain
        while len(buffer) >= 4 and not is_whole:
            length = int.from_bytes(buffer[:4], "big")
            if length > _SIZE_MAX or total > _SIZE_MAX + 4:
                raise StoreCorruptError(f"the snapshot exceeds {_SIZE_MAX} bytes; {_RECOVERY_HINT}")
            if len(buffer) < 4 + length:
                break
            is_whole = length == 0
            if not is_whole:
                yield bytes(memoryview(buffer)[4 : 4 + length])
            del buffer[: 4 + length]
    if not is_whole or buffer or not inflater.eof or inflater.unused_data:
        raise StoreCorruptError(f"the snapshot is truncated or has trailing data; {_RECOVERY_HINT}")
