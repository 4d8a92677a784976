"""Cluster-wide keyring operations and key rotation.

A key operation is a query to all members; each changes its own keyring and reports the result. Serf leaves the order of
install, use and remove to the operator, and a premature step cuts members off. `Rotation` runs the steps in order, and
advances only when every live member has reported success:

    install -> verify installed -> use -> verify primary -> remove the others -> verify removed

Every step is idempotent, so it is tried up to `ATTEMPTS_MAX` times, and a stopped rotation can be restarted with the
same key.
"""

import base64
import binascii
from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

from gossip.serf.effects import KeyOperation, KeyReport, RotationEnded, RotationStep
from gossip.swim_and_serf_messages import KeyResponse

ATTEMPTS_MAX: Final = 5
KEY_LENGTHS: Final = (16, 24, 32)
NOT_ENCRYPTED: Final = "No keyring to modify (encryption not enabled)"


class KeyringLike(Protocol):
    """The part of `gossip.codec.encryption.Keyring` used here. Invalid changes raise ValueError."""

    @property
    def keys(self) -> Sequence[bytes]:
        """All keys, primary first."""
        ...

    @property
    def primary(self) -> bytes:
        """The key used for encryption."""
        ...

    def install(self, key: bytes) -> None:
        """Add a decryption key; a no-op if it is installed."""
        ...

    def use(self, key: bytes) -> None:
        """Make the installed `key` primary."""
        ...

    def remove(self, key: bytes) -> None:
        """Remove `key`, which must not be primary."""
        ...


def apply_key_operation(ring: KeyringLike | None, operation: KeyOperation, key: bytes) -> KeyResponse:
    """Apply a key operation to the local keyring and return the response."""
    if ring is None:
        return KeyResponse(is_success=False, message=NOT_ENCRYPTED)
    try:
        match operation:
            case KeyOperation.INSTALL:
                ring.install(key)
            case KeyOperation.USE:
                ring.use(key)
            case KeyOperation.REMOVE:
                if key in ring.keys:  # removing an absent key succeeds
                    ring.remove(key)
            case KeyOperation.LIST:
                return KeyResponse(
                    is_success=True,
                    keys=tuple(base64_text(known) for known in ring.keys),
                    primary_key=base64_text(ring.primary),
                )
    except ValueError as error:
        return KeyResponse(is_success=False, message=str(error))
    return KeyResponse(is_success=True)


def base64_text(key: bytes) -> str:
    """Encode a key as base64, the form used in responses and by operators."""
    return base64.b64encode(key).decode("ascii")


class KeyTally:
    """Collects the responses to one key operation."""

    def __init__(self, operation: KeyOperation, expected: Sequence[str]) -> None:
        self.operation = operation
        self._waiting = dict.fromkeys(expected)
        self._expected = len(self._waiting)
        self._failures: dict[str, str] = {}
        self._listed: dict[str, KeyResponse] = {}
        self._answered = 0

    @property
    def is_settled(self) -> bool:
        """Whether all expected members have responded."""
        return not self._waiting

    def add(self, node: str, response: KeyResponse | None) -> None:
        """Record one response; None means that it could not be decoded."""
        self._answered += 1
        self._waiting.pop(node, None)
        if response is None:
            self._failures[node] = "invalid response to a key query"
        elif not response.is_success:
            self._failures[node] = response.message or "no reason given"
        else:
            self._listed[node] = response

    def report(self) -> KeyReport:
        """Return the results so far."""
        keys: dict[str, int] = {}
        primary_keys: dict[str, int] = {}
        for response in self._listed.values():
            for key in dict.fromkeys(response.keys):
                keys[key] = keys.get(key, 0) + 1
            if response.primary_key:
                primary_keys[response.primary_key] = primary_keys.get(response.primary_key, 0) + 1
        return KeyReport(
            operation=self.operation,
            expected=self._expected,
            answered=self._answered,
            failures=dict(sorted(self._failures.items())),
            silent=tuple(sorted(self._waiting)),
            keys=dict(sorted(keys.items())),
            primary_keys=dict(sorted(primary_keys.items())),
        )


class KeyCommand(msgspec.Struct, frozen=True):
    """The next operation to run on all members."""

    operation: KeyOperation
    key: bytes


type RotationMove = KeyCommand | RotationEnded

_OPERATIONS: Final = {
    RotationStep.INSTALL: KeyOperation.INSTALL,
    RotationStep.CHECK_INSTALLED: KeyOperation.LIST,
    RotationStep.USE: KeyOperation.USE,
    RotationStep.CHECK_USED: KeyOperation.LIST,
    RotationStep.REMOVE: KeyOperation.REMOVE,
    RotationStep.CHECK_REMOVED: KeyOperation.LIST,
}
_ORDER: Final = tuple(RotationStep)


class Rotation:
    """One key rotation; see the module docstring."""

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._text = base64_text(key)
        self._old: list[bytes] = []
        self.step = RotationStep.INSTALL
        self.attempt = 1

    def current_command(self) -> KeyCommand:
        """Return the operation for the current step."""
        operation = _OPERATIONS[self.step]
        if self.step is RotationStep.REMOVE:
            return KeyCommand(operation, self._old[0])
        return KeyCommand(operation, b"" if operation is KeyOperation.LIST else self._key)

    def after(self, report: KeyReport, absent: Sequence[str]) -> RotationMove:
        """Return the next operation, or the end of the rotation, given the current step's `report`.

        `absent` lists failed members that the caller did not allow to be skipped.
        """
        complaint = self._step_error(report)
        if complaint and self.attempt < ATTEMPTS_MAX:
            self.attempt += 1
            return self.current_command()
        if not complaint and absent:
            complaint = f"members failed during the rotation and would be locked out: {', '.join(absent)}"
        if complaint:
            return RotationEnded(is_done=False, step=self.step, reason=complaint)
        return self._advance(report)

    def _advance(self, report: KeyReport) -> RotationMove:
        self.attempt = 1
        if self.step is RotationStep.REMOVE:
            self._old.pop(0)
            if self._old:
                return self.current_command()
        if self.step is RotationStep.CHECK_USED:
            self._old = [raw for text in report.keys if text != self._text and (raw := _raw_key(text)) is not None]
            if not self._old:
                return RotationEnded(is_done=True, step=self.step)
        if self.step is RotationStep.CHECK_REMOVED:
            return RotationEnded(is_done=True, step=self.step)
        self.step = _ORDER[_ORDER.index(self.step) + 1]
        return self.current_command()

    def _step_error(self, report: KeyReport) -> str:
        """Return why the current step is incomplete, or an empty string."""
        if report.failures:
            return "; ".join(f"{node}: {reason}" for node, reason in report.failures.items())
        if report.silent:
            return f"no response from {', '.join(report.silent)}"
        holders = report.keys.get(self._text, 0)
        users = report.primary_keys.get(self._text, 0)
        match self.step:
            case RotationStep.CHECK_INSTALLED if holders < report.answered:
                return f"only {holders} of {report.answered} members hold the new key"
            # Agents before Serf 0.9.4 do not report their primary key, so a successful `use` has to suffice.
            case RotationStep.CHECK_USED if users < sum(report.primary_keys.values()):
                return f"only {users} of {report.answered} members encrypt with the new key"
            case RotationStep.CHECK_REMOVED if len(report.keys) > 1:
                return f"{len(report.keys) - 1} old keys are still installed"
            case _:
                return ""


def _raw_key(text: str) -> bytes | None:
    """Decode a base64 key, or return None if a member listed an invalid one."""
    try:
        key = base64.b64decode(text, validate=True)
    except binascii.Error:
        return None
    return key if len(key) in KEY_LENGTHS else None
