"""Mutations around Raft: the disk, driver or state machine with one rule broken."""

from collections.abc import Iterator, Sequence

import msgspec

from consensus.log_store_interface import Entry, Snapshot
from consensus.raft import (
    Apply,
    Effect,
    Event,
    ProposalId,
    SaveHardState,
    SendMessage,
    SnapshotTaken,
    collect_write,
)
from orca.model.ids import LogIndex
from simulations.register_application import RegisterService
from simulations.register_node import RegisterNode
from simulations.registers import Done, Kind, Operation, Outcome, Registers, Rejected, apply_operation, decode_operation
from simulations.subjects.raft_engine_interface import Reply


class SkipsSync(RegisterNode):
    """Reports writes as durable while they are only cached."""

    def start(self) -> None:
        """Start with a disk that ignores syncs."""
        self.disk.is_lying = True
        super().start()


class SavesNoHardState(RegisterNode):
    """Never persists its term and vote."""

    def _perform(self, effects: Sequence[Effect]) -> None:
        super()._perform([effect for effect in effects if not isinstance(effect, SaveHardState)])


class AnswersBeforeSaving(RegisterNode):
    """Sends messages before the write that they depend on."""

    def _perform(self, effects: Sequence[Effect]) -> None:
        before, write, after = collect_write(effects)
        if write is not None:
            messages = [effect for effect in after if isinstance(effect, SendMessage)]
            for message in messages:
                self._perform_one(message)
            sent = [*before, *messages]
            effects = [effect for effect in effects if effect not in sent]
        super()._perform(effects)


class AppliesBeforeSaving(RegisterNode):
    """Applies entries and responds to clients before the entries are durable."""

    def _perform(self, effects: Sequence[Effect]) -> None:
        _, write, after = collect_write(effects)
        applies = [effect for effect in after if isinstance(effect, Apply)]
        if write is None or not applies:
            super()._perform(effects)
            return
        for effect in after:
            if not isinstance(effect, SendMessage):
                self._perform_one(effect)
        super()._perform([effect for effect in effects if effect not in after or isinstance(effect, SendMessage)])


class ReadsLocally(RegisterNode):
    """Serves reads from local state whenever it considers itself the leader."""

    def submit(self, operation: Operation, reply: Reply) -> None:
        """Respond to reads immediately."""
        if operation.kind is Kind.READ and self.is_leader:
            reply(Done(outcome=Outcome(value=self.registers.read(operation.key))))
        else:
            super().submit(operation, reply)


class SnapshotSaysLess(RegisterNode):
    """Takes snapshots that contain one more entry than their index says."""

    def _next_event(self) -> Event | None:
        event = super()._next_event()
        if isinstance(event, SnapshotTaken) and event.upto - 1 > self.machine.snapshot_index:
            return SnapshotTaken(upto=LogIndex(event.upto - 1), payload=event.payload)
        return event


class _AppliesTwice(RegisterService):
    def apply(self, entries: Sequence[Entry]) -> Iterator[Entry]:
        for entry in super().apply(entries):
            if entry.index % 20 == 0 and entry.payload and self.registers.values:
                self._again(entry)
            yield entry

    def _again(self, entry: Entry) -> None:
        try:
            operation = decode_operation(entry.payload)
        except msgspec.MsgspecError:
            return  # a membership change
        outcome = apply_operation(self.registers.read(operation.key), operation)
        self.registers.values[operation.key] = outcome.value


class AppliesTwice(RegisterNode):
    """Applies every twentieth entry twice."""

    state_type = _AppliesTwice


class _ForgetsRequests(RegisterService):
    def apply(self, entries: Sequence[Entry]) -> Iterator[Entry]:
        for entry in super().apply(entries):
            yield entry
            self.registers.answers = _AlwaysMisses(self.registers.answers)


class _AlwaysMisses(dict[str, Outcome]):
    """A dict whose lookups always miss. It breaks deduplication, but keeps the data for the durability check."""

    def get(self, _key: str, _default: object = None) -> None:  # type: ignore[override]
        return None


class CarriesOutRetries(RegisterNode):
    """Applies retried requests twice."""

    state_type = _ForgetsRequests


class _KeepsOldState(RegisterService):
    def restore(self, snapshot: Snapshot) -> None:
        registers = self.registers
        super().restore(snapshot)
        self.registers = registers


class KeepsStateOnRestore(RegisterNode):
    """Keeps its old state when it installs a snapshot."""

    state_type = _KeepsOldState


class _SaysNoToUnknown(RegisterService):
    def lost(self, proposal_id: ProposalId) -> None:
        self.rejected(proposal_id)


class SaysNoToUnknown(RegisterNode):
    """Reports writes with an unknown outcome as failed."""

    state_type = _SaysNoToUnknown


class _AnswersAnyEntry(RegisterService):
    def _settle(self, proposal_id: ProposalId, wanted: int, known: object) -> None:
        del wanted
        outcome = getattr(known, "outcome", None)
        reply = self._replies.pop(proposal_id, None)
        if reply is not None:
            reply(Rejected() if outcome is None else Done(outcome=outcome))


class AnswersAnyEntry(RegisterNode):
    """Responds with the outcome of any entry at the proposal's index, regardless of term."""

    state_type = _AnswersAnyEntry


class _SnapshotForgets(RegisterService):
    def __init__(self, snapshot: Snapshot | None = None) -> None:
        super().__init__(snapshot)
        self.registers = _forgetful(self.registers)

    def restore(self, snapshot: Snapshot) -> None:
        super().restore(snapshot)
        self.registers = _forgetful(self.registers)


def _forgetful(registers: Registers) -> Registers:
    for key in list(registers.values)[:1]:
        del registers.values[key]
    return registers


class SnapshotForgets(RegisterNode):
    """Loses one register when it loads a snapshot."""

    state_type = _SnapshotForgets


HOSTS: tuple[type[RegisterNode], ...] = (
    SkipsSync,
    SavesNoHardState,
    AnswersBeforeSaving,
    AppliesBeforeSaving,
    ReadsLocally,
    SnapshotSaysLess,
    AppliesTwice,
    CarriesOutRetries,
    KeepsStateOnRestore,
    SaysNoToUnknown,
    AnswersAnyEntry,
    SnapshotForgets,
)
