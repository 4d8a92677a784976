"""The state that a simulated Raft group replicates: named registers with read, write, append and swap.

A value is a string of words. Each write adds a unique word, so a read reveals which writes it has seen. A request is
applied once, however often it appears in the log.
"""

import enum
import zlib

import msgspec


class Kind(enum.Enum):
    """The type of a register operation."""

    READ = "read"
    WRITE = "write"
    APPEND = "append"
    SWAP = "swap"
    """Write `word` if the value is `expected` (compare and set)."""


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """One client operation. A retry has the same `request`."""

    request: str
    key: str
    kind: Kind
    word: str = ""
    expected: str = ""


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The resulting value, and whether the operation succeeded (a swap may not)."""

    value: str
    is_done: bool = True


class Done(msgspec.Struct, frozen=True, kw_only=True):
    """The operation was applied."""

    outcome: Outcome


class Rejected(msgspec.Struct, frozen=True, kw_only=True):
    """The attempt was not applied and never will be."""


class Unknown(msgspec.Struct, frozen=True, kw_only=True):
    """The operation may have been applied, or may still be."""


type Response = Done | Rejected | Unknown


def apply_operation(value: str, operation: Operation) -> Outcome:
    """Return the result of `operation` on a register that holds `value`. This is the sequential specification."""
    match operation.kind:
        case Kind.READ:
            return Outcome(value=value)
        case Kind.WRITE:
            return Outcome(value=operation.word)
        case Kind.APPEND:
            return Outcome(value=f"{value} {operation.word}".lstrip())
        case Kind.SWAP:
            is_done = value == operation.expected
            return Outcome(value=operation.word if is_done else value, is_done=is_done)


class _Snapshot(msgspec.Struct, kw_only=True):
    values: dict[str, str]
    answers: dict[str, Outcome]
    digest: int


_operations: msgspec.msgpack.Decoder[Operation] = msgspec.msgpack.Decoder(Operation)


def encode_operation(operation: Operation) -> bytes:
    """Encode an operation as a log payload."""
    return msgspec.msgpack.encode(operation)


def decode_operation(payload: bytes) -> Operation:
    """Decode a log payload."""
    return _operations.decode(payload)


class Registers:
    """All registers of one node. `digest` depends on every applied payload and on their order."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.answers: dict[str, Outcome] = {}
        self.digest = 0

    def apply(self, payload: bytes) -> Outcome:
        """Apply a committed payload."""
        operation = decode_operation(payload)
        self.digest = zlib.crc32(payload, self.digest)
        known = self.answers.get(operation.request)
        if known is not None:
            return known
        outcome = apply_operation(self.read(operation.key), operation)
        self.values[operation.key] = outcome.value
        self.answers[operation.request] = outcome
        return outcome

    def read(self, key: str) -> str:
        """Return the value of `key`, or "" if it was never written."""
        return self.values.get(key, "")

    def encode(self) -> bytes:
        """Encode a snapshot."""
        return msgspec.msgpack.encode(_Snapshot(values=self.values, answers=self.answers, digest=self.digest))

    @classmethod
    def decode(cls, payload: bytes) -> Registers:
        """Decode a snapshot."""
        kept = msgspec.msgpack.decode(payload, type=_Snapshot)
        registers = cls()
        registers.values, registers.answers, registers.digest = kept.values, kept.answers, kept.digest
        return registers
