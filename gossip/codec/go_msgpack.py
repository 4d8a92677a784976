"""Msgpack as Go's encoder writes it by default, and typed accessors for decoded maps."""

from collections.abc import Mapping
from functools import lru_cache
from ipaddress import IPv6Address, ip_address
from typing import Any, Final

import msgpack

type Fields = Mapping[bytes, Any]

NAME_BYTES_MAX: Final = 512
"""Longer than any reasonable name, and small enough to store for thousands of members."""


class CodecError(ValueError):
    """The input is not a valid message. `cause` is a short, stable label for counters."""

    def __init__(self, cause: str, detail: str = "") -> None:
        super().__init__(detail or cause)
        self.cause = cause


def pack(fields: Mapping[str, Any]) -> bytes:
    """Encode a struct as Go does: a map with sorted keys, and text and bytes in the old raw family."""
    packed: bytes = msgpack.packb(dict(sorted(fields.items())), use_bin_type=False)
    return packed


def unpack(data: bytes | memoryview) -> Fields:
    """Decode the map at the start of `data`, ignoring trailing bytes as Go does."""
    try:
        value = msgpack.unpackb(data, raw=True, strict_map_key=False, use_list=False)
    except msgpack.ExtraData as error:
        value = error.unpacked
    except (ValueError, TypeError, OverflowError, msgpack.UnpackException) as error:
        raise CodecError("bad_msgpack", str(error)) from error
    return as_fields(value)


def as_fields(value: object) -> Fields:
    """Return `value` if it is a struct's map; raise CodecError otherwise."""
    if not isinstance(value, dict):
        raise CodecError("no_struct", f"expected a struct, got {type(value).__name__}")
    return value


def uint(fields: Fields, key: bytes, bits: int = 32) -> int:
    """Return an unsigned integer field of at most `bits` bits, or 0 if it is missing."""
    value = fields.get(key, 0)
    if value is None:
        return 0
    if type(value) is not int or not 0 <= value < 1 << bits:
        raise CodecError("bad_number", f"{key.decode()} is {value!r:.40}")
    return value


def flag(fields: Fields, key: bytes) -> bool:
    """Return a boolean field, or False if it is missing."""
    value = fields.get(key)
    if value is not None and type(value) is not bool:
        raise CodecError("bad_flag", f"{key.decode()} is {value!r:.40}")
    return bool(value)


def blob(fields: Fields, key: bytes) -> bytes:
    """Return a bytes field, or empty bytes if it is missing or nil."""
    value = fields.get(key)
    if value is None:
        return b""
    if type(value) is not bytes:
        raise CodecError("bad_bytes", f"{key.decode()} is {value!r:.40}")
    return value


def text(fields: Fields, key: bytes, bytes_max: int = NAME_BYTES_MAX) -> str:
    """Return a text field. Invalid UTF-8 is preserved as surrogates, so it survives a round trip."""
    value = blob(fields, key)
    if len(value) > bytes_max:
        raise CodecError("too_long", f"{key.decode()} has {len(value)} bytes")
    return value.decode("utf-8", "surrogateescape")


def to_raw(words: str) -> bytes:
    """Encode text, restoring any invalid UTF-8 that it was decoded from."""
    return words.encode("utf-8", "surrogateescape")


@lru_cache(maxsize=4096)
def host_bytes(host: str) -> bytes:
    """Return the 4 or 16 bytes of an IP address; raise ValueError if it is invalid."""
    return ip_address(host).packed


@lru_cache(maxsize=4096)
def host_text(raw: bytes) -> str:
    """Format a 4 or 16-byte IP address, converting IPv4-mapped addresses to IPv4."""
    if len(raw) not in {4, 16}:
        raise CodecError("bad_address", f"invalid address of {len(raw)} bytes")
    address = ip_address(raw)
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(address)
