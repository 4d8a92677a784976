"""The randomized election timeout (§3.4) and its backoff."""

from typing import Final

from consensus.raft.state import NO_TIMER, RaftState
from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

_TERMS_WITHOUT_BACKOFF: Final = 2


class ElectionTimer:
    """Decides when a node campaigns. Safety never depends on it.

    Owns `due_at`. Reads the term, the log, the last contact with a leader and `may_campaign`. Changes nothing else.
    """

    def __init__(self, state: RaftState, rng: Rng) -> None:
        self._state = state
        self._rng = rng
        self._term_at_start = state.term
        self.due_at = Instant(0.0)

    @property
    def timeout_s(self) -> float:
        """The election timeout, which grows while term after term commits nothing; see `RaftConfig`.

        Voters and a new leader back off too. They would otherwise give up on the winner before it is heard from.
        """
        state = self._state
        committed_term = state.log.term_at(state.commit_index) or 0
        failed_terms = state.term - max(committed_term, self._term_at_start)
        timeout_s = state.config.election_timeout_s
        backoff = Backoff(first_s=timeout_s, max_s=timeout_s * state.config.election_backoff_max)
        return backoff.delay_s(max(0, failed_terms - _TERMS_WITHOUT_BACKOFF))

    def restart(self, least: float = 1.0, most: float = 2.0) -> None:
        """Schedule an election at random between `least` and `most` election timeouts from now (§3.4).

        Learners and removed members never campaign; they would only disrupt the group.
        """
        if not self._state.may_campaign:
            self.due_at = NO_TIMER
            return
        timeout_s = self.timeout_s
        self.due_at = Instant(self._state.now + self._rng.uniform(least * timeout_s, most * timeout_s))

    def stop(self) -> None:
        """Cancel the election."""
        self.due_at = NO_TIMER

    def expire(self) -> None:
        """Make the election due now."""
        self.due_at = self._state.now

    def on_stalled(self, duration_s: float) -> None:
        """Put off a follower's verdict on its silent leader."""
        state, config = self._state, self._state.config
        if state.leader is not None and state.leader_contact_at > state.now - config.patience_s(duration_s):
            # At random, or followers that stalled together would campaign together and split the vote.
            delay_s = self._rng.uniform(config.heartbeat_s, config.election_timeout_s)
            self.due_at = max(self.due_at, Instant(state.now + delay_s))
