"""Count Raft commands as this node applies them. No I/O.

Plans, leases, scheduled runs and notifications all pass through the log, so their producers need no counters.
"""

from collections import Counter

from consensus.replica import AppliedCommand
from consensus.state.commands import CommitPlan, PutServices
from consensus.state.commands.leases import AcquireLease, ExpireLeases, ReleaseLeases, RenewLeases
from consensus.state.commands.notifications import ClaimNotifications, SettleNotifications
from orca.model.spec.job_derivation import CRON_ACTOR


class CommandCounters:
    """Counts since the node started, by label values. `exposition.py` describes each family."""

    def __init__(self) -> None:
        self.commands = Counter[tuple[str, ...]]()
        self.replicas = Counter[tuple[str, ...]]()
        self.leases = Counter[tuple[str, ...]]()
        self.notices = Counter[tuple[str, ...]]()
        self.runs = Counter[tuple[str, ...]]({(): 0})

    def count(self, applied: AppliedCommand) -> None:
        """Count an applied or rejected command."""
        command = applied.command
        kind = str(command.__struct_config__.tag)
        self.commands[kind, applied.outcome.error or "done"] += 1
        if applied.outcome.error:
            return
        match command:
            case CommitPlan():
                self.replicas["placed",] += len(command.placements)
                self.replicas["stopped",] += len(command.stops)
                self.replicas["evicted",] += len(command.evictions)
                self.replicas["moved",] += len(command.moves)
            case AcquireLease() | RenewLeases() | ReleaseLeases() | ExpireLeases():
                self.leases[kind.partition("_")[0],] += 1
            case ClaimNotifications():
                self.notices["claimed",] += len(command.entries)
            case SettleNotifications():
                self.notices["told",] += len(command.alerts)
            case PutServices() if command.actor == CRON_ACTOR:
                self.runs[()] += len(command.entries)
