"""What the cluster decided, counted as this node applies it. Pure.

Plans, leases, runs of schedules and notices all go through the log, so those who make them need no counters.
"""

from collections import Counter

from consensus.replica import AppliedCommand
from consensus.state.commands import CommitPlan, PutServices
from consensus.state.commands.leases import AcquireLease, ExpireLeases, ReleaseLeases, RenewLeases
from consensus.state.commands.notices import ClaimNotices, SettleNotices
from node.cron.runs import ACTOR


class Decisions:
    """Counts since the node started, by the values of their labels; `exposition` says what each is."""

    def __init__(self) -> None:
        self.commands = Counter[tuple[str, ...]]()
        self.copies = Counter[tuple[str, ...]]()
        self.leases = Counter[tuple[str, ...]]()
        self.notices = Counter[tuple[str, ...]]()
        self.runs = Counter[tuple[str, ...]]({(): 0})

    def count(self, applied: AppliedCommand) -> None:
        """One more command was applied, or refused."""
        command = applied.command
        kind = str(command.__struct_config__.tag)
        self.commands[kind, applied.outcome.error or "done"] += 1
        if applied.outcome.error:
            return
        match command:
            case CommitPlan():
                self.copies["placed",] += len(command.placements)
                self.copies["stopped",] += len(command.stops)
                self.copies["evicted",] += len(command.evictions)
                self.copies["moved",] += len(command.moves)
            case AcquireLease() | RenewLeases() | ReleaseLeases() | ExpireLeases():
                self.leases[kind.partition("_")[0],] += 1
            case ClaimNotices():
                self.notices["claimed",] += len(command.entries)
            case SettleNotices():
                self.notices["told",] += len(command.alerts)
            case PutServices() if command.actor == ACTOR:
                self.runs[()] += len(command.entries)
