"""Handler results, rejections and shared validation."""

from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.records.leases import LeaseRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import SecretId, StateRevision
from orca.model.units import is_in_future

TIME_MS_MAX: Final = 2**53
"""The latest accepted time, so that sums of times remain integers that every decoder can read."""
HASH_BYTES: Final = 32
TEXT_MAX: Final = 1_000
NAME_MAX: Final = 255


class CommandRejected(Exception):  # noqa: N818 - never leaves `apply`; a value, not a failure
    """The reason a command changes nothing; converted to an `Outcome`."""

    def __init__(self, error: str, message: str) -> None:
        super().__init__(message)
        self.error = error
        self.message = message


class HandlerResult(msgspec.Struct, frozen=True, kw_only=True):
    """The effects of a command, for its outcome."""

    changes: tuple[ServiceChange, ...] = ()
    leases: tuple[LeaseRecord, ...] = ()
    secrets: tuple[SecretId, ...] = ()
    ticket: int = 0


NOTHING: Final = HandlerResult()


def touch(state: ClusterState, at: StateRevision) -> None:
    """Record a change that users or nodes act on."""
    state.revision = at


def touch_plans(state: ClusterState, at: StateRevision) -> None:
    """Record a change to the scheduler's inputs."""
    state.revision = at
    state.plan_revision = at


def check_text(what: str, text: str, *, length_max: int = NAME_MAX, may_be_empty: bool = False) -> None:
    """Reject text that is empty or too long."""
    if not text and not may_be_empty:
        raise CommandRejected("invalid_request", f"{what} is empty; a value is required")
    if len(text) > length_max:
        raise CommandRejected("invalid_request", f"{what} has {len(text)} characters; at most {length_max} are allowed")


def check_hash(what: str, content: bytes) -> None:
    """Reject anything that is not a SHA-256, above all a plaintext secret, which must never be stored."""
    if len(content) != HASH_BYTES:
        raise CommandRejected(
            "invalid_request", f"the hash of {what} has {len(content)} bytes; a SHA-256 of its secret has {HASH_BYTES}"
        )


def check_capacity(what: str, present: int, most: int, remedy: str) -> None:
    """Reject an addition to a collection that is at its limit."""
    if present >= most:
        raise CommandRejected("conflict", f"there are already {present} {what} and the limit is {most}; {remedy}")


def is_claim_held(since_ms: int, duration_ms: int, now_ms: int, schema: int) -> bool:
    """Return whether a claim still lasts. One that a wrong clock has dated in the future does not."""
    is_misdated = schema >= SchemaChange.FUTURE_TIMES and is_in_future(since_ms, now_ms)
    return now_ms < since_ms + duration_ms and not is_misdated


def check_time(what: str, at_ms: int) -> None:
    """Reject an out-of-range timestamp."""
    if not 0 <= at_ms <= TIME_MS_MAX:
        raise CommandRejected("invalid_request", f"{what} is {at_ms}, which is not a valid Unix time in milliseconds")
