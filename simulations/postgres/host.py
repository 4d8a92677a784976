"""A host with one volume, whose daemon runs the replicas that its view of the state assigns to it."""

from collections.abc import Callable
from functools import partial
from typing import Final

from consensus.postgres.failover import Reports
from consensus.state.cluster import ClusterState
from node.app_data.postgres.member import Member, Surroundings
from node.app_data.postgres.protocol import Action
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Health, Phase
from orca.model.units import WallMs
from simulations.postgres.server import Container, Data, Troubles
from simulations.world import World

SERVICE: Final = ServiceId("default/db")
BROKEN: Final = "BROKEN"
"""A replica with this variable crashes at once."""


class Host:
    """`log` has the state after each entry. The host has applied `applied` of them."""

    def __init__(
        self,
        world: World,
        node: NodeId,
        log: list[ClusterState],
        dial: Callable[[Host, str], Container | None],
        reports: Callable[[ClusterState], Reports],
    ) -> None:
        self.node = node
        self._world, self._log, self._dial = world, log, dial
        self._reports = reports
        self._rng = world.random_stream(f"host {node}")
        self.has_power = self.has_daemon = True
        self.is_cut_off = self.is_state_late = self.is_gossip_late = False
        self.applied = 0
        self.data = Data()
        self.troubles = Troubles()
        self.container: Container | None = None
        self.statuses: dict[AllocationId, AllocationStatus] = {}
        self._allocation: AllocationId | None = None
        self._member = Member(node)
        self._is_current = False

    @property
    def is_reachable(self) -> bool:
        """Whether its daemon is in touch with the others."""
        return self.has_power and self.has_daemon and not self.is_cut_off

    @property
    def is_serving(self) -> bool:
        """Whether clients are sent to its server."""
        status = None if self._allocation is None else self.statuses.get(self._allocation)
        return self.container is not None and self.container.is_primary and status is not None and status.is_ready

    def restart_daemon(self) -> None:
        """Forget what was in memory, which includes that the last few changes of the group were committed."""
        self._member, self._is_current = Member(self.node), False
        for _ in range(self._rng.between(0, 6)):
            if self.applied and self._log[self.applied - 1].allocations == self._log[self.applied].allocations:
                self.applied -= 1

    def tick(self) -> None:
        """Let the container and the daemon take a step each."""
        if self.container is not None:
            self.container.tick()
        if not (self.has_power and self.has_daemon and self._rng.happens(0.7)):
            return
        if self.is_reachable and not self.is_state_late:
            self.applied = self._rng.between(self.applied, len(self._log) - 1)
            self._is_current |= self.applied == len(self._log) - 1
        state = self._log[self.applied]
        own = [one for one in state.allocations.values() if one.node == self.node]
        wanted = [one for one in own if one.desired is DesiredStatus.RUNNING]
        assert len(wanted) <= 1, f"{self.node} is to run two servers on one volume"
        if all(one.id != self._allocation for one in wanted):
            self.container = None
        self.statuses = {one.id: self._run(state, one) for one in own}

    def _run(self, state: ClusterState, one: Allocation) -> AllocationStatus:
        spec, group, now = state.spec_of(one), state.postgres.get(SERVICE), self._world.now
        status = partial(AllocationStatus, allocation=one.id, service=SERVICE, node=one.node, revision=one.revision)
        if one.desired is DesiredStatus.STOPPED:
            return status(phase=Phase.STOPPED)
        if BROKEN in spec.env or (spec.postgres is not None and group is None):
            return status(phase=Phase.BACKOFF, restarts=5, reason="exit code 1")
        group = group if spec.postgres is not None else None
        if self.container is None:
            name, dial = "" if group is None else group.id, partial(self._dial, self)
            self.container = Container(self._world, self._rng, self.data, name, dial, self.troubles)
            self._allocation, self._member = one.id, Member(self.node)
        if group is None:
            return status(phase=Phase.RUNNING, is_ready=True, ready_since_ms=WallMs(0))
        seen = self.container.observe()
        reports = self._reports(state) if self.is_reachable and not self.is_gossip_late else {}
        peers = {node: report for node, report in reports.items() if node != self.node}
        around = Surroundings(upstream=group.primary, peers=peers, is_current=self._is_current)
        decision = self._member.step(group, seen, around, now)
        self.container.do_chores(decision)
        if decision.request is not None and decision.request.action is Action.KILL:
            self.container = None
        elif decision.request is not None:
            self._world.note(f"{self.node} {decision.request.action.value} at version {group.version}")
            self.container.perform(decision.request)
        return status(
            phase=Phase.RUNNING,
            is_ready=not decision.waiting,
            ready_since_ms=WallMs(0),
            reason=decision.waiting,
            health=Health.STARTING if decision.waiting and not decision.report.problem else None,
            postgres=decision.report,
        )
