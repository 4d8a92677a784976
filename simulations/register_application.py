"""The application half of a simulated node: the registers, and the clients that are waiting for responses."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from consensus.log_store_interface import Entry, EntryKind, Snapshot
from consensus.raft import Accepted, ProposalId, ReadId, ReadReady
from orca.model.ids import LogIndex, Term
from simulations.registers import Done, Outcome, Registers, Rejected, Unknown
from simulations.subjects.raft_engine_interface import Reply


class _Waiting(NamedTuple):
    since: LogIndex
    key: str
    reply: Reply


class _Known(NamedTuple):
    term: Term
    outcome: Outcome | None


class RegisterService:
    """The registers as of entry `applied`, and the pending client requests."""

    def __init__(self, snapshot: Snapshot | None = None) -> None:
        self.registers = Registers() if snapshot is None else Registers.decode(snapshot.payload)
        self.applied = LogIndex(0) if snapshot is None else snapshot.meta.last_index
        self._replies: dict[ProposalId, Reply] = {}
        self._accepted: dict[LogIndex, list[tuple[Term, ProposalId]]] = {}
        self._known: dict[LogIndex, _Known] = {}
        self._reads: dict[ReadId, tuple[str, Reply]] = {}
        self._waiting: list[_Waiting] = []

    def add_write(self, proposal_id: ProposalId, reply: Reply) -> None:
        """Register a client that is waiting for a proposal."""
        self._replies[proposal_id] = reply

    def add_read(self, read_id: ReadId, key: str, reply: Reply) -> None:
        """Register a client that is waiting for the value of `key`."""
        self._reads[read_id] = (key, reply)

    def accepted(self, effect: Accepted) -> None:
        """Record the proposal's log position. That entry may already have been applied."""
        known = self._known.get(effect.index)
        if known is not None:
            self._settle(effect.proposal_id, effect.term, known)
        elif effect.index <= self.applied:
            self.lost(effect.proposal_id)
        else:
            self._accepted.setdefault(effect.index, []).append((effect.term, effect.proposal_id))

    def rejected(self, proposal_id: ProposalId) -> None:
        """Report that the proposal did not and will not take effect."""
        reply = self._replies.pop(proposal_id, None)
        if reply is not None:
            reply(Rejected())

    def lost(self, proposal_id: ProposalId) -> None:
        """Report that the proposal's outcome is unknown."""
        reply = self._replies.pop(proposal_id, None)
        if reply is not None:
            reply(Unknown())

    def read_ready(self, effect: ReadReady) -> None:
        """Serve the read once the state has reached its index."""
        key, reply = self._reads.pop(effect.read_id)
        self._waiting.append(_Waiting(effect.index, key, reply))
        self._serve_reads()

    def read_rejected(self, read_id: ReadId) -> None:
        """Reject the read so that the client can retry elsewhere."""
        _, reply = self._reads.pop(read_id)
        reply(Rejected())

    def apply(self, entries: Sequence[Entry]) -> Iterator[Entry]:
        """Apply the entries, yielding each after it is applied and before clients are notified."""
        for entry in entries:
            known = _Known(entry.term, self._outcome_of(entry))
            self.applied = entry.index
            self._known[entry.index] = known
            yield entry
            for term, proposal_id in self._accepted.pop(entry.index, ()):
                self._settle(proposal_id, term, known)
        self._serve_reads()

    def restore(self, snapshot: Snapshot) -> None:
        """Load a snapshot. The outcome of pending proposals that it covers becomes unknown."""
        self.registers = Registers.decode(snapshot.payload)
        self.applied = snapshot.meta.last_index
        for index in [index for index in self._accepted if index <= self.applied]:
            for _, proposal_id in self._accepted.pop(index):
                self.lost(proposal_id)
        self._serve_reads()

    def _outcome_of(self, entry: Entry) -> Outcome | None:
        if not entry.payload or entry.kind is not EntryKind.NORMAL:
            return None
        return self.registers.apply(entry.payload)

    def _settle(self, proposal_id: ProposalId, wanted: Term, known: _Known) -> None:
        """Resolve a proposal. An entry of another term at its index means that it was overwritten."""
        if wanted != known.term:
            self.lost(proposal_id)
        elif known.outcome is not None:
            reply = self._replies.pop(proposal_id, None)
            if reply is not None:
                reply(Done(outcome=known.outcome))

    def _serve_reads(self) -> None:
        ready = [one for one in self._waiting if one.since <= self.applied]
        self._waiting = [one for one in self._waiting if one.since > self.applied]
        for one in ready:
            one.reply(Done(outcome=Outcome(value=self.registers.read(one.key))))
