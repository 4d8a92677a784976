"""Pass what the Raft replica reports on to the rest of the node."""

import structlog

from consensus.replica import AppliedCommand
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.callback_hooks import Hook
from node.core.tasks.wakeup import Wakeup

_log = structlog.get_logger("orca.node")


class StateChanges:
    """Implements the replica's `Listener`. Nothing is announced while the log is replayed at startup."""

    def __init__(self, observed: WatchedObservedTable) -> None:
        self._observed = observed
        self.is_live = False
        """Whether the replay is over."""
        self.regrouped = Wakeup()
        """Signalled when the leader or the members of the Raft group change."""
        self.decided = Wakeup()
        """Signalled then too, and whenever the state changes."""
        self.before_announcing = Hook[[]]()
        """The state changed, and nothing has acted on that yet. Also called during the replay."""
        self.on_stored = Hook[[]]()
        """A write reached the store, unless the replica has an outage; called before the hooks below."""
        self.on_commands = Hook[[list[AppliedCommand]]]()
        """These commands were applied. Not called for a snapshot."""
        self.on_state = Hook[[]]()
        """The state changed, by commands or by a snapshot."""
        self.on_store_error = Hook[[str]]()
        self.on_newer_epoch = Hook[[int]]()

    def go_live(self) -> None:
        """Mark the end of the replay."""
        self.is_live = True
        self.restored()

    def applied(self, commands: list[AppliedCommand]) -> None:
        """Announce applied commands."""
        self.before_announcing()
        self.decided.notify()
        if self.is_live:
            self.on_stored()
            if commands:
                self.on_commands(commands)
            self.on_state()

    def restored(self) -> None:
        """Announce that a snapshot replaced the state."""
        self.applied([])

    def group_changed(self) -> None:
        """Announce a new leader or new members."""
        self._observed.bump()
        self.regrouped.notify()
        self.decided.notify()

    def outranked(self, epoch: int) -> None:
        """Announce that the quorum was recovered without this node."""
        self.on_newer_epoch(epoch)

    def store_refused(self, reason: str) -> None:
        """Announce a failed write."""
        self.on_store_error(reason)

    def noted(self, message: str) -> None:
        """Log a message of the replica."""
        _log.info(message)
