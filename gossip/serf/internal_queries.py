"""Serf's internal queries: name conflict resolution and keyring operations."""

from collections.abc import Callable
from typing import Final

import msgspec

from gossip.codec import CodecError
from gossip.codec.serf_frames import (
    decode_conflict_member,
    decode_key_request,
    decode_key_response,
    encode_conflict_member,
    encode_key_request,
    encode_key_response,
)
from gossip.effects import LogMessage, MessageLevel
from gossip.serf.config import SerfConfig
from gossip.serf.effects import (
    KeyCommandEnded,
    KeyOperation,
    KeyReport,
    KeyringChanged,
    NameLost,
    RotationEnded,
    RotationProgressed,
)
from gossip.serf.key_management import (
    KEY_LENGTHS,
    NOT_ENCRYPTED,
    KeyCommand,
    KeyringLike,
    KeyTally,
    Rotation,
    apply_key_operation,
)
from gossip.serf.member_table import Members, MemberStatus
from gossip.serf.outbox import Outbox
from gossip.serf.queries import INTERNAL_PREFIX, RELAY_FACTOR_MAX, Identity, Queries
from gossip.swim_and_serf_messages import Address, ConflictMember, KeyRequest, KeyResponse, Query
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError
from orca.model.units import Instant

CONFLICT_QUERY: Final = "_serf_conflict"
CONFLICT_PAUSE_S: Final = 30.0
"""A name conflict recurs in every gossip round, so the cluster is queried at most this often."""
_KEY_OPERATIONS: Final = {INTERNAL_PREFIX + operation.value: operation for operation in KeyOperation}


class InternalQueries:
    """Sends and responds to internal queries."""

    def __init__(
        self,
        own: Identity,
        config: SerfConfig,
        queries: Queries,
        members: Members,
        outbox: Outbox,
        keyring: KeyringLike | None,
    ) -> None:
        self._own = own
        self._config = config
        self._queries = queries
        self._members = members
        self._outbox = outbox
        self._keyring = keyring
        self._rotation: Rotation | None = None
        self._allows_absent = False
        self._conflict_again_at = Instant(float("-inf"))
        queries.set_internal_handler(self._respond)

    def command(self, handle: int, operation: KeyOperation, key: bytes, relay_factor: int, now: Instant) -> None:
        """Run one key operation on all members; `KeyCommandEnded` reports the result.

        Raises InvalidRequestError for a bad key or without encryption, and NotAvailableError if too many queries are
        running.
        """
        self._check_key(operation, key)
        if not 0 <= relay_factor <= RELAY_FACTOR_MAX:
            raise InvalidRequestError(f"relay factor {relay_factor} is outside 0 to {RELAY_FACTOR_MAX}")

        def end(report: KeyReport, now: Instant) -> None:
            self._outbox.emit(KeyCommandEnded(handle=handle, report=report))

        self._run(KeyCommand(operation, key), end, now, relay_factor)

    def rotate(self, key: bytes, now: Instant, *, allows_absent: bool) -> None:
        """Start a key rotation. Raises like `command`, and ConflictError if one is already running here."""
        self._check_key(KeyOperation.INSTALL, key)
        if self._rotation is not None:
            raise ConflictError(
                f"a key rotation is already at step {self._rotation.step.value}; wait until it finishes"
            )
        absent = self._failed_members()
        if absent and not allows_absent:
            raise InvalidRequestError(
                f"{', '.join(absent)} failed and would be locked out by a key rotation",
                hint="wait for them, remove them with force-leave, or allow it",
            )
        self._rotation = Rotation(key)
        self._allows_absent = allows_absent
        self._run_rotation_step(self._rotation.current_command(), now)

    def conflict(self, other: Address, now: Instant) -> None:
        """Query the cluster for the owner of this node's name, which a node at `other` also uses."""
        if now < self._conflict_again_at:
            return
        self._conflict_again_at = Instant(now + CONFLICT_PAUSE_S)
        self._outbox.emit(
            LogMessage(
                message=f"another node at {other} uses this node's name {self._own.node!r}; names must be unique",
                level=MessageLevel.WARNING,
            )
        )
        if not self._config.resolves_conflicts:
            return
        sink = _ConflictSink(self._own.address, other, self._outbox)
        try:
            self._queries.send_internal(CONFLICT_QUERY, self._own.node.encode(), sink, now)
        except NotAvailableError as error:
            self._outbox.emit(LogMessage(message=f"cannot resolve the name conflict: {error.message}"))

    def _check_key(self, operation: KeyOperation, key: bytes) -> None:
        if self._keyring is None:
            raise InvalidRequestError(NOT_ENCRYPTED, hint="start the cluster with a gossip key")
        if operation is not KeyOperation.LIST and len(key) not in KEY_LENGTHS:
            raise InvalidRequestError(f"invalid gossip key of {len(key)} bytes: must be 16, 24 or 32")

    def _run(
        self, order: KeyCommand, end: Callable[[KeyReport, Instant], None], now: Instant, relay_factor: int = 0
    ) -> None:
        living = [member.node for member in self._members.in_status(MemberStatus.ALIVE)]
        sink = _KeySink(KeyTally(order.operation, living), end)
        payload = encode_key_request(KeyRequest(key=order.key))
        self._queries.send_internal(INTERNAL_PREFIX + order.operation.value, payload, sink, now, relay_factor)

    def _run_rotation_step(self, order: KeyCommand, now: Instant) -> None:
        try:
            self._run(order, self._rotation_reported, now)
        except (InvalidRequestError, NotAvailableError) as error:
            assert self._rotation is not None, "no rotation in progress"
            ended = RotationEnded(is_done=False, step=self._rotation.step, reason=error.message)
            self._rotation = None
            self._outbox.emit(ended)

    def _rotation_reported(self, report: KeyReport, now: Instant) -> None:
        rotation = self._rotation
        assert rotation is not None, "no rotation in progress"
        self._outbox.emit(RotationProgressed(step=rotation.step, attempt=rotation.attempt, report=report))
        move = rotation.after(report, () if self._allows_absent else self._failed_members())
        if isinstance(move, RotationEnded):
            self._rotation = None
            self._outbox.emit(move)
        else:
            self._run_rotation_step(move, now)

    def _failed_members(self) -> list[str]:
        return [member.node for member in self._members.in_status(MemberStatus.FAILED)]

    def _respond(self, query: Query, now: Instant) -> bytes | None:
        """Return the response to an internal query, if it needs one."""
        if query.name == CONFLICT_QUERY:
            return self._owner_of(query.payload)
        operation = _KEY_OPERATIONS.get(query.name)
        if operation is None:  # includes the ping, which needs only an ack
            return None
        try:
            request = decode_key_request(query.payload)
        except CodecError as error:
            self._outbox.drop(f"key_request_{error.cause}")
            return encode_key_response(KeyResponse(is_success=False, message="invalid key request"))
        before = self._installed_keys()
        response = apply_key_operation(self._keyring, operation, request.key)
        if self._installed_keys() != before:
            self._outbox.emit(KeyringChanged(keys=self._installed_keys()))
        return self._encode_truncated(query, response)

    def _installed_keys(self) -> tuple[bytes, ...]:
        return () if self._keyring is None else tuple(self._keyring.keys)

    def _encode_truncated(self, query: Query, response: KeyResponse) -> bytes:
        """Encode `response`, truncating the key list to fit and saying so if needed."""
        count = len(response.keys)
        shown = response
        payload = encode_key_response(shown)
        while shown.keys and self._queries.response_bytes(query, payload) > self._config.response_bytes_max:
            keys = shown.keys[:-1]
            message = f"truncated key list response, showing first {len(keys)} of {count} keys"
            shown = msgspec.structs.replace(shown, keys=keys, message=message)
            payload = encode_key_response(shown)
        return payload

    def _owner_of(self, name: bytes) -> bytes | None:
        """Return the member that owns `name`. A node does not vote on its own name."""
        node = name.decode("utf-8", "surrogateescape")
        member = self._members.get(node)
        if node == self._own.node or member is None:
            return None
        return encode_conflict_member(
            ConflictMember(
                node=member.node,
                address=member.address,
                tags=member.tags,
                status=member.status.value,
                version=member.version,
            )
        )


class _KeySink:
    """Collects the responses to one key query."""

    def __init__(self, tally: KeyTally, end: Callable[[KeyReport, Instant], None]) -> None:
        self._tally = tally
        self._end = end

    def answered(self, node: str, payload: bytes, now: Instant) -> bool:
        """Record a response and return whether all have arrived."""
        try:
            response = decode_key_response(payload)
        except CodecError:
            response = None
        self._tally.add(node, response)
        return self._tally.is_settled

    def ended(self, now: Instant) -> None:
        """Deliver the report."""
        self._end(self._tally.report(), now)


class _ConflictSink:
    """Counts the votes in a name conflict."""

    def __init__(self, own: Address, other: Address, outbox: Outbox) -> None:
        self._own = own
        self._other = other
        self._outbox = outbox
        self._matching = 0
        self._answers = 0

    def answered(self, node: str, payload: bytes, now: Instant) -> bool:
        """Record one vote."""
        try:
            member = decode_conflict_member(payload)
        except CodecError as error:
            self._outbox.drop(f"conflict_{error.cause}")
            return False
        self._answers += 1
        self._matching += member.address == self._own
        return False

    def ended(self, now: Instant) -> None:
        """Keep the name if a majority of responses agree, or if there were none."""
        if self._answers == 0 or self._matching >= self._answers // 2 + 1:
            said = f"won the name conflict with {self._matching} of {self._answers} responses; keeping the name"
            self._outbox.emit(LogMessage(message=said))
            return
        self._outbox.emit(NameLost(owner=self._other, matching=self._matching, answers=self._answers))
