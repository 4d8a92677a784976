"""Encoding of memberlist datagrams: label, encryption, checksum, compound messages and compression."""

import zlib
from collections.abc import Sequence
from typing import Final

from gossip.codec.encryption import OVERHEAD_BYTES, Keyring
from gossip.codec.frames import COMPOUND, COMPRESS, HAS_CRC, HAS_LABEL, decode_message
from gossip.codec.go_msgpack import CodecError, Fields, blob, uint, unpack
from gossip.codec.lzw import decompress
from gossip.swim_and_serf_messages import PacketMessage

PACKET_BYTES_MAX: Final = 1400
"""Plaintext limit for outgoing datagrams, which avoids fragmentation on common links."""
PARTS_MAX: Final = 255
EXPANDED_BYTES_MAX: Final = 65_536
"""The most that an uncompressed datagram could hold."""
NESTING_MAX: Final = 4
"""Real senders nest at most a compound in a compressed message in a compound."""
MESSAGES_MAX: Final = 1024
LABEL_BYTES_MAX: Final = 255


class PacketCodec:
    """Encodes and decodes datagrams with the cluster's keyring and label.

    Without a keyring nothing is encrypted. With one, plaintext packets are dropped unless `verifies_incoming` is off,
    which is meant for the transition to a cluster's first key.
    """

    def __init__(self, keyring: Keyring | None = None, label: bytes = b"", *, verifies_incoming: bool = True) -> None:
        if len(label) > LABEL_BYTES_MAX:
            raise ValueError(f"label of {len(label)} bytes exceeds the limit of {LABEL_BYTES_MAX}")
        self.keyring = keyring
        self.label = label
        self.verifies_incoming = verifies_incoming
        self._label_head = bytes((HAS_LABEL, len(label))) + label if label else b""

    @property
    def overhead_bytes(self) -> int:
        """The bytes that the label and encryption add to a datagram."""
        return len(self._label_head) + (OVERHEAD_BYTES if self.keyring is not None else 0)

    def pack(self, frames: Sequence[bytes], *, has_crc: bool = False) -> bytes:
        """Encode up to 255 `frames` as a datagram. The caller keeps their total within `PACKET_BYTES_MAX`."""
        plain = frames[0] if len(frames) == 1 else _compound(frames)
        if has_crc:
            plain = bytes((HAS_CRC,)) + zlib.crc32(plain).to_bytes(4, "big") + plain
        if self.keyring is not None:
            plain = self.keyring.seal(plain, self.label)
        return self._label_head + plain

    def unpack(self, datagram: bytes) -> tuple[list[PacketMessage], list[str]]:
        """Return the messages in a datagram, and the cause for each part that was dropped."""
        messages: list[PacketMessage] = []
        drops: list[str] = []
        try:
            plain = self._decrypt(self.unlabelled(datagram))
            if plain[:1] == bytes((HAS_CRC,)):
                plain = _verify_crc(plain)
            _collect(plain, messages, drops, NESTING_MAX)
        except CodecError as error:
            drops.append(error.cause)
        return messages, drops

    def unlabelled(self, data: bytes) -> bytes:
        """Check and remove the label; raise CodecError if it does not match."""
        if not self.label:
            if data[:1] == bytes((HAS_LABEL,)):
                # This cannot be an encrypted message, which starts with version 0 or 1.
                raise CodecError("bad_label", "received a label, but this cluster has none")
            return data
        if not data.startswith(self._label_head):
            raise CodecError("bad_label", "the label is missing or belongs to another cluster")
        return data[len(self._label_head) :]

    def _decrypt(self, data: bytes) -> bytes:
        if self.keyring is None:
            return data
        try:
            return self.keyring.open(data, self.label)
        except CodecError:
            if self.verifies_incoming:
                raise
            return data


def _compound(frames: Sequence[bytes]) -> bytes:
    assert 1 < len(frames) <= PARTS_MAX, f"{len(frames)} parts; a compound holds 2 to {PARTS_MAX}"
    lengths = b"".join(len(frame).to_bytes(2, "big") for frame in frames)
    return bytes((COMPOUND, len(frames))) + lengths + b"".join(frames)


def _verify_crc(plain: bytes) -> bytes:
    if len(plain) < 6:
        raise CodecError("truncated")
    if zlib.crc32(plain[5:]) != int.from_bytes(plain[1:5], "big"):
        raise CodecError("bad_crc")
    return plain[5:]


def _collect(frame: bytes, messages: list[PacketMessage], drops: list[str], depth: int) -> None:
    """Append the messages in `frame` to `messages`, and the causes of any failures to `drops`."""
    try:
        if len(messages) >= MESSAGES_MAX or not depth:
            raise CodecError("too_many", "too many messages in one datagram")
        kind = frame[0] if frame else -1
        if kind == COMPOUND:
            for part in _parts(frame, drops):
                _collect(part, messages, drops, depth - 1)
        elif kind == COMPRESS:
            _collect(decompress_frame(frame[1:], EXPANDED_BYTES_MAX), messages, drops, depth - 1)
        else:
            messages.append(decode_message(frame))
    except CodecError as error:
        if len(drops) < MESSAGES_MAX:
            drops.append(error.cause)


def decompress_frame(body: bytes, bytes_max: int) -> bytes:
    """Decompress the body of a compressed frame; raise CodecError if it is invalid."""
    return decompress(compressed_bytes(unpack(body)), bytes_max)


def compressed_bytes(fields: Fields) -> bytes:
    """Return the payload of a compressed frame; raise CodecError if it is invalid."""
    if uint(fields, b"Algo", 8) != 0:
        raise CodecError("compression", "unsupported compression algorithm")
    return blob(fields, b"Buf")


def _parts(frame: bytes, drops: list[str]) -> list[bytes]:
    if len(frame) < 2:
        raise CodecError("truncated")
    count = frame[1]
    if not count:
        raise CodecError("empty", "empty compound message")
    place = 2 + 2 * count
    if len(frame) < place:
        raise CodecError("truncated")
    parts = []
    for number in range(count):
        length = int.from_bytes(frame[2 + 2 * number : 4 + 2 * number], "big")
        if place + length > len(frame):
            drops.append("truncated")
            break
        parts.append(frame[place : place + length])
        place += length
    return parts
