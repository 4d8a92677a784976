"""The hosts, the leader that schedules on them, and a client that writes to every server that lets it."""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from consensus.postgres.failover import Reports
from consensus.postgres.health import reports_of
from consensus.state.cluster import ClusterState
from consensus.state.commands.volume_transfers import ReportCleanup
from orca.model.ids import NodeId
from simulations.control_plane import ControlPlane, facts_of
from simulations.postgres.host import SERVICE, Host
from simulations.postgres.server import Container, Data, Record
from simulations.world import World

TICK_S: Final = 0.25


class Cluster(ControlPlane):
    """`fail` is called when an acknowledged commit is missing from a server that leads or acknowledges."""

    def __init__(self, world: World, size: int, fail: Callable[[str], None]) -> None:
        super().__init__(world, size)
        self._fail = fail
        self._rng = world.random_stream("cluster")
        self.hosts = {one: Host(world, one, self.log, self._dial, self.reports) for one in self.state.nodes}
        self.broken_links: set[frozenset[str]] = set()
        self.acknowledged: list[Record] = []

    def reports(self, state: ClusterState | None = None) -> Reports:
        """Return the members' reports as gossip has them, for the latest or an earlier state."""
        state, observed = state or self.state, self.observed
        return reports_of(state.postgres[SERVICE], state.allocations.values(), observed.statuses.get, observed.nodes)

    def tick(self) -> None:
        """Take a step on every host and on the leader, and schedule the next."""
        for host in self.hosts.values():
            host.tick()
            self._write(host)
            self._gossip(host)
        if 2 * sum(one.is_reachable for one in self.hosts.values()) > len(self.hosts):
            self._clean_up()
            self.plan()
        group = self.state.postgres.get(SERVICE)
        data = None if group is None else self.hosts[group.primary].data
        if group is not None and data is not None and data.copy == group.primary_copy != "" and not data.is_rolled_back:
            self._require_acknowledged(data.wal, f"the primary on {group.primary}")
        self.world.after(TICK_S, self.tick)

    def _write(self, host: Host) -> None:
        if (one := host.container) is not None and one.group and one.is_primary and not one.settings.is_primary:
            self._fail(f"the server on {host.node} is to be a standby, but accepts writes")
        if host.container is None or not host.is_serving:
            return
        host.container.write()
        if (done := host.container.acknowledged()) != self.acknowledged[: len(done)]:
            self._require_acknowledged(done, f"a server that acknowledges on {host.node}")
            self.acknowledged = done

    def _require_acknowledged(self, wal: list[Record], where: str) -> None:
        if wal[: len(self.acknowledged)] != self.acknowledged:
            self._fail(f"{where} lacks {len(set(self.acknowledged) - set(wal))} acknowledged commits")

    def _dial(self, caller: Host, address: str) -> Container | None:
        other = self.hosts.get(NodeId(address))
        is_broken = frozenset((caller.node, address)) in self.broken_links
        return None if other is None or is_broken or caller.is_cut_off != other.is_cut_off else other.container

    def _gossip(self, host: Host) -> None:
        if not host.is_reachable:
            if self._rng.happens(0.15):
                self.observed.drop_node(host.node)
        elif not host.is_gossip_late and self._rng.happens(0.7):
            self.observed.put_node(facts_of(host.node))
            for status in host.statuses.values():
                report = status.postgres and replace(status.postgres, lags=dict.fromkeys(status.postgres.lags, 0))
                self.observed.put_status(replace(status, postgres=report))  # the lag would cause a plan on every tick

    def _clean_up(self) -> None:
        for key, leftover in list(self.state.leftovers.items()):
            host = self.hosts[leftover.node]
            if host.is_reachable and host.container is None and key in self.log[host.applied].leftovers:
                host.data = Data()
                self.commit(ReportCleanup(at_ms=self.wall(), leftover=key))
