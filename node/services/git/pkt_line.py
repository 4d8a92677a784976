"""Git's pkt-line framing (gitprotocol-common). No I/O."""

from typing import Final

PUSH_RESULT: Final = "application/x-git-receive-pack-result"
"""The media type of the response to a push."""
_MESSAGE_BYTES_MAX: Final = 900
_FATAL: Final = b"\x03"


def packet(payload: bytes) -> bytes:
    """Frame `payload` with its length in four hex digits."""
    return b"%04x%s" % (len(payload) + 4, payload)


def fatal_error_packet(text: str) -> bytes:
    """Encode a fatal error, which git shows to the pushing user (gitprotocol-pack, side-band)."""
    return packet(_FATAL + text.encode()[:_MESSAGE_BYTES_MAX] + b"\n")
