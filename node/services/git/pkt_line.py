"""Git's pkt-line framing (gitprotocol-common). No I/O."""

from typing import Final

from orca.model.git.push import BRANCHES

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


def with_unborn_branches(advertisement: bytes) -> bytes:
    """Add the deployed branches to git's ref advertisement, with the null ID (gitprotocol-pack, reference discovery).

    Git resolves the `main` of `COMMIT:main` only if the server lists it. With the null ID, no push needs `--force`.
    """
    length = int(advertisement[:4], 16)
    first_ref, _, capabilities = advertisement[4:length].partition(b"\0")
    oid, _, name = first_ref.partition(b" ")

    lines = [b"%s refs/heads/%s" % (b"0" * len(oid), branch.encode()) for branch in BRANCHES]
    lines[0] += b"\0" + capabilities.rstrip()
    if name != b"capabilities^{}":  # the placeholder in an empty list
        lines.append(first_ref)
    return b"".join(packet(line + b"\n") for line in lines) + advertisement[length:]
