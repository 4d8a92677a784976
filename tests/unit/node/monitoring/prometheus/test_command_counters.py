"""What goes through the log is counted for `/metrics`."""

from consensus.replica import AppliedCommand
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command, PutServices, SpecEntry
from consensus.state.commands.leases import ExpireLeases
from consensus.state.commands.notifications import SettleNotifications
from node.monitoring.prometheus.command_counters import CommandCounters
from orca.model.ids import ChannelName, LogIndex, NodeId, RequestId
from orca.model.spec.job_derivation import CRON_ACTOR
from orca.model.spec.service import template_hash
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec


def test_runs_leases_and_notifications_are_counted_unless_rejected() -> None:
    at_ms, entries = WallMs(1), (SpecEntry(spec=make_spec(), template=template_hash(make_spec())),)
    commands: list[Command] = [
        PutServices(request_id=RequestId("a"), at_ms=at_ms, actor=CRON_ACTOR, entries=entries),
        PutServices(request_id=RequestId("b"), at_ms=at_ms, actor="ann", entries=entries),
        ExpireLeases(at_ms=at_ms, leases=(), clock_ms=1),
        SettleNotifications(at_ms=at_ms, channel=ChannelName("ops"), node=NodeId("n-a"), alerts=("one", "two")),
    ]
    decided = CommandCounters()
    for command in commands:
        for error in ("", "conflict"):
            outcome = Outcome(revision=ClusterState().revision, error=error)
            decided.count(AppliedCommand(index=LogIndex(1), command=command, outcome=outcome))
    assert decided.runs[()] == 1
    assert decided.leases["expire",] == 1
    assert decided.notices["told",] == 2
    assert decided.commands["expire_leases", "conflict"] == 1
