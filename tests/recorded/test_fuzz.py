"""Arbitrary peer input is decoded or rejected, and never raises an unexpected exception.

`ORCA_FUZZ_CASES` sets the number of cases per decoder, and `ORCA_FUZZ_SEED` selects other cases.
"""

import faulthandler
import os
import zlib
from collections.abc import Sequence
from itertools import chain
from typing import Final

import msgspec
import pytest

from consensus.state.snapshot import decode_snapshot
from gossip.facts.frames import FrameError
from orca.errors import UNREADABLE, OrcaError
from tests.recorded.recordings import PEERS, READERS, load
from tests.support.gossip.fuzz import GROWN_BYTES_MAX, damaged, resident_bytes
from tests.support.replicated import unpacked
from tests.unit.consensus.state.test_snapshot import framed

CASES: Final = int(os.environ.get("ORCA_FUZZ_CASES", "3000"))
BARE: Final = {"node_fact", "status_fact", *(kind for kind in READERS if kind.endswith("Reply"))}
"""Read by msgspec alone; the caller catches what it raises."""
ARRAYS: Final = {"facts", "backup_request"}
"""Kinds whose messages are not maps."""
DEEP: Final = 3000
"""More than any reader follows; some have no end of their own."""


def samples_of(kind: str) -> Sequence[bytes]:
    """Return the recorded messages of that kind, and one nested more deeply than any reader follows."""
    said = [one.content for path in PEERS.glob("*.json") for one in load(path).values() if one.kind == kind]
    assert said, f"nothing is recorded of {kind}"
    if kind == "state":
        return [unpacked(one) for one in said]
    if kind.endswith("Reply"):
        return [*said, b'{"deep":' + b"[" * DEEP]
    fields = msgspec.msgpack.decode(said[0]) if kind not in ARRAYS else {}
    key = msgspec.msgpack.encode("deep")
    inside = b"".join(map(msgspec.msgpack.encode, (part for pair in fields.items() for part in pair)))
    return [*said, bytes([0x80 | len(fields) + 1]) + inside + key + b"\x91" * DEEP]


def read_state(plain: bytes) -> object:
    """Decode `plain` as the content of a snapshot whose framing and checksum are valid."""
    return decode_snapshot(framed(zlib.compress(plain, 1)))


@pytest.mark.medium
@pytest.mark.parametrize("kind", READERS)
def test_any_bytes_are_understood_or_rejected(kind: str) -> None:
    faulthandler.dump_traceback_later(300.0 + CASES / 500, exit=True)  # in place of the limit that every test has
    read = read_state if kind == "state" else READERS[kind]
    refusals = (OrcaError, FrameError, *(UNREADABLE if kind in BARE else ()))
    samples, before, refused = samples_of(kind), 0, 0
    for number, data in enumerate(chain(samples, damaged(samples, CASES))):
        if number == CASES // 4:  # what is built once is there before we measure
            before = resident_bytes()
        try:
            read(data)
        except refusals:
            refused += 1
        except Exception as error:
            raise AssertionError(f"{type(error).__name__} at {data[:200].hex()}: {error}") from error
    assert CASES // 10 < refused < number, "some are refused and some are not"
    grown = resident_bytes() - before
    assert grown <= GROWN_BYTES_MAX, f"{grown} bytes more after {CASES} byte strings"
