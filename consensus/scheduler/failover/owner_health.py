"""Decide when a project gives up its owner. No I/O.

An owner that gossip has lost is *dead*. One that is alive is given up once the project has not worked there for
`GIVE_UP_MS`, whatever the cause. There are two kinds of evidence:

- An *outage* is the node's own: it has lost its engine, or is sick (`node.core.state.sick_nodes`).
- A *stall* is seen only in the project: no standby gets its writes in time, or a replica that used to run cannot be
  started. The cause may travel with the project, so it is *on trial* after such a move, and no stall moves it again.
  The trial lasts until it works, and at least `TRIAL_MS`. If the stall has come back, it lasts `FAILED_TRIAL_MS`.

Neither counts unless a standby is better off. An app that starts and then fails is no evidence about its node.
Whether a standby may take over, and which, is for the election to decide (`consensus.failover`).
"""

from typing import Final

from msgspec.structs import replace

from consensus.failover.reports import Reports, can_fail_over, owner_report
from consensus.scheduler.context import SchedulingContext, earliest
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.scheduler.placement.relocation_policy import RESTART_GRACE_MS
from consensus.state.queries.backups import running_restore
from consensus.state.queries.volumes.groups import allocations_using
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from orca.model.failover.reports import CopyFault
from orca.model.ids import NodeId, display_name
from orca.model.replicas.allocation import AllocationStatus, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.units import WallMs, is_in_future

TAKEOVER_AFTER_MS: Final = 5_000
"""How long the owner's host must have been given up by gossip. A takeover restarts the app, which a blip must not."""
GIVE_UP_MS: Final = RESTART_GRACE_MS
TRIAL_MS: Final = 60_000
"""Long enough for the replicas to start, and for the work that has caused a stall to begin again."""
FAILED_TRIAL_MS: Final = 1_800_000


class OwnerHealth:
    """Judges the owner of one group at one moment."""

    def __init__(
        self, situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, reports: Reports
    ) -> None:
        self._situation = situation
        self._group = group
        self._reports = reports
        self._runtimes = [spec.runtime for spec in project.users(group.volume_ids)]

    def lost_at_ms(self) -> WallMs | None:
        """Return when the owner counts as failed; None if nothing leads to that."""
        situation = self._situation
        places = situation.places
        group = self._group
        if group.owner not in situation.state.nodes:
            return situation.now_ms

        away_since_ms = places.away.get(group.owner)
        if away_since_ms is not None:
            # Containers outlive their daemon, so a host that still responds gets the time for a restart.
            responded_at_ms = max(away_since_ms, places.host_responses.get(group.owner, away_since_ms))
            return WallMs(min(responded_at_ms + TAKEOVER_AFTER_MS, away_since_ms + RESTART_GRACE_MS))

        since_ms = earliest(self.outage_since_ms(group.owner), None if group.is_on_trial else group.stalled_since_ms)
        if since_ms is None:
            return None
        if not can_fail_over(group, self._reports):
            # An owner that can run its replicas at all remains the project's best chance.
            return WallMs(since_ms + GIVE_UP_MS) if self._has_lost_engine() else None

        # After a fault that every node had, the owner may be just a little slower to recover than a standby.
        stable_since = situation.observed.stable_since
        healthy_since_ms = earliest(*(stable_since.get(node, since_ms) for node in self._successors()))
        return None if healthy_since_ms is None else WallMs(max(since_ms, healthy_since_ms) + GIVE_UP_MS)

    def outage_since_ms(self, node: NodeId) -> WallMs | None:
        """Return since when a live node has been unable to run the project's replicas; None if it can."""
        outages = self._situation.places.runtime_outages
        return earliest(*(outages.get((node, runtime)) for runtime in self._runtimes))

    def could_serve(self, node: NodeId) -> bool:
        """Return whether a standby has no outage and is not slow."""
        return self.outage_since_ms(node) is None and not self._is_slow(node)

    def could_move(self) -> bool:
        """Return whether a stall would move the project: a standby is ready, and two other nodes are healthy."""
        group = self._group
        if not can_fail_over(group, self._reports):
            return False
        healthy = [node for node in self._situation.places.sites if node != group.owner and self._is_healthy(node)]
        return not group.is_on_trial and len(healthy) >= 2 and any(map(self._may_be_better_off, group.guarantors))

    def with_stall(self) -> FailoverGroup:
        """Return the group after recording that a stall has begun or ended, or that its trial is over."""
        group = self._group
        now_ms = self._situation.now_ms
        # An owner sends nothing in an election, and reports nothing while gossip has lost it. Neither is a recovery.
        if group.phase is FailoverPhase.ELECTING or group.owner in self._situation.places.away:
            return group

        if self._stall() and (group.is_on_trial or self.could_move()):
            return replace(group, stalled_since_ms=earliest(group.stalled_since_ms, now_ms))
        if not group.is_on_trial:
            return replace(group, stalled_since_ms=None)

        ends_at_ms = self.trial_ends_at_ms()
        if (ends_at_ms is None or now_ms >= ends_at_ms) and self._has_worked():
            return replace(group, stalled_since_ms=None, is_on_trial=False)
        return group if self._has_failed_trial() else replace(group, stalled_since_ms=None)

    def trial_ends_at_ms(self) -> WallMs | None:
        """Return the earliest end of the project's trial; None if it has none, or if that may end at any time."""
        takeover = self._group.takeover
        if not self._group.is_on_trial or takeover is None or is_in_future(takeover.at_ms, self._situation.now_ms):
            return None
        return WallMs(takeover.at_ms + (FAILED_TRIAL_MS if self._has_failed_trial() else TRIAL_MS))

    def fault(self) -> str:
        """Return what is wrong with an owner that is alive; empty if nothing is known."""
        group = self._group
        if self._has_lost_engine():
            return "its container engine is down"
        if self.outage_since_ms(group.owner) is not None:
            return self._situation.observed.nodes[group.owner].refusal
        if group.stalled_since_ms is None:
            return ""
        return self._stall() or ("" if group.is_on_trial else "the project has stalled there")

    def reason_to_stay(self) -> str:
        """Return why a project that does not work is not moved; empty if it works or will move."""
        group = self._group
        if self._has_lost_engine() and self.lost_at_ms() is None:
            return "It stays there, because no standby is in better shape"
        if group.is_on_trial and group.stalled_since_ms is not None and group.takeover is not None and self._stall():
            return f"It stays there, because the move from {group.takeover.source_name} has not helped"
        return ""

    def _has_lost_engine(self) -> bool:
        facts = self._situation.observed.nodes.get(self._group.owner)
        runtimes = () if facts is None else facts.runtimes
        return any(runtime.kind in self._runtimes and not runtime.is_available for runtime in runtimes)

    def _has_failed_trial(self) -> bool:
        """Return whether a stall has lasted as long as the one that moved the project. It then stays on record."""
        since_ms = self._group.stalled_since_ms
        return since_ms is not None and self._situation.now_ms >= since_ms + GIVE_UP_MS

    def _is_healthy(self, node: NodeId) -> bool:
        report = self._reports.get(node)
        return self._may_be_better_off(node) and (report is None or report.fault is CopyFault.NONE)

    def _may_be_better_off(self, node: NodeId) -> bool:
        """The first report of a failed link may blame the wrong end, so an outage counts only once it has lasted.

        Otherwise a sick owner would be told to go on alone, which it never hears, and nothing could take over from it.
        """
        since_ms = self.outage_since_ms(node)
        has_lasting_outage = since_ms is not None and self._situation.now_ms >= since_ms + GIVE_UP_MS
        return not (has_lasting_outage or self._is_slow(node))

    def _is_slow(self, node: NodeId) -> bool:
        report = self._reports.get(node)
        return report is not None and report.is_slow

    def _successors(self) -> list[NodeId]:
        """Return the guarantors that are better off. Even a slow one is, if the owner has an outage."""
        guarantors = self._group.guarantors
        if self.outage_since_ms(self._group.owner) is None:
            return [node for node in guarantors if self.could_serve(node)]
        return [node for node in guarantors if self.outage_since_ms(node) is None]

    def _stall(self) -> str:
        """Return the present sign of a stall; empty if there is none."""
        group = self._group
        owner = owner_report(group, self._reports)
        if owner is not None and owner.is_stuck and not group.is_asynchronous:
            return (
                "its disk or its processor is too slow" if owner.is_slow else "no standby receives its writes in time"
            )
        if running_restore(self._situation.state, group.project) is None:
            for status in self._proven_replicas():
                if status is not None and status.has_failed_to_start:
                    return f"{display_name(status.service)} cannot be started"
        return ""

    def _has_worked(self) -> bool:
        """Return whether the owner has started every replica, and a standby has confirmed its writes."""
        owner = owner_report(self._group, self._reports)
        if owner is None or owner.version != self._group.version or not owner.is_confirmed:
            return False
        return all(status is not None and status.started_at_ms is not None for status in self._proven_replicas())

    def _proven_replicas(self) -> list[AllocationStatus | None]:
        """Return the statuses of the owner's replicas whose revision has worked. Another may just be a bad deploy."""
        state = self._situation.state
        statuses = []
        for replica in allocations_using(state, self._group.owner, self._group.volume_ids):
            record = state.services.get(replica.service)
            if record is None or record.spec.is_job or replica.desired is not DesiredStatus.RUNNING:
                continue
            if record.rollout.state is RolloutState.COMPLETED or replica.template != record.current.template:
                statuses.append(self._situation.statuses.get(replica.id))
        return statuses
