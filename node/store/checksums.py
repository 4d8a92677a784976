"""Checksummed records: a big-endian CRC-32 followed by the payload."""

import zlib

from orca.errors import StoreCorruptError


def add_checksum(payload: bytes, salt: bytes = b"") -> bytes:
    """Prefix `payload` with its checksum. `salt`, such as the record's key, is covered but not stored."""
    return zlib.crc32(payload, zlib.crc32(salt)).to_bytes(4, "big") + payload


def verify_checksum(record: bytes, what: str, salt: bytes = b"") -> bytes:
    """Verify `record` and return its payload. Raises `StoreCorruptError` naming `what`."""
    payload = record[4:]
    if len(record) < 4 or zlib.crc32(payload, zlib.crc32(salt)) != int.from_bytes(record[:4], "big"):
        raise StoreCorruptError(
            f"{what} is corrupt: checksum mismatch; move the data directory aside and rejoin as a new node, "
            "or restore a backup if no other node is left"
        )
    return payload
