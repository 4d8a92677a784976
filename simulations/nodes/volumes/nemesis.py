"""The faults of complete nodes, plus crashes during transfers, long outages of owners and recreated volumes."""

from collections.abc import Callable
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import groups_on
from orca.model.ids import NodeId
from simulations.fault_selection import FaultMix
from simulations.nodes.cluster import Cluster
from simulations.nodes.nemesis import NodeNemesis
from simulations.nodes.volumes.host import volume_hosts

NEW_OWNER_S: Final = 2.0
"""Mean seconds between looks for a new owner."""


class VolumeNemesis(NodeNemesis):
    """The fault injector of the `volumes` scenario. `committed` returns the state, and `destroyed` hears of data."""

    def __init__(
        self,
        cluster: Cluster,
        mood: FaultMix,
        committed: Callable[[], ClusterState],
        destroyed: Callable[[NodeId, str], None],
    ) -> None:
        super().__init__(cluster, mood)
        self.done["owner_outage"] = self.done["recreate"] = 0
        self._committed = committed
        self._destroyed = destroyed
        for host in volume_hosts(cluster).values():
            host.records_fingerprints = mood.has("recreate")
        self._lost_early: set[NodeId] = set()

    def start(self) -> None:
        """Start injecting faults."""
        super().start()
        if self._mood.has("owner_outage"):
            self._repeat(self._mood["owner_outage"], self._lose_any_owner)
            self._repeat(NEW_OWNER_S, self._lose_new_owner)
        if self._mood.has("recreate"):
            self._repeat(self._mood["recreate"], self._recreate)
        for host in volume_hosts(self._cluster).values():
            host.crash_chance = self._mood["transfer_crash"]

    def stop(self) -> None:
        """Heal all faults and restart the nodes that are down."""
        for host in volume_hosts(self._cluster).values():
            host.crash_chance = 0.0
        super().stop()

    def _recreate(self) -> None:
        """Kill a database, prune its volumes, and have something else create them again."""
        state, hosts = self._committed(), volume_hosts(self._cluster)
        groups = [
            group
            for node in hosts
            for group in groups_on(state, node)
            if all(state.volumes[one.id].fingerprint(node) for one in group.volumes)
        ]
        if not groups:
            return
        group = self._rng.pick(groups)
        host = hosts[group.node]
        self.done["recreate"] += 1
        self._world.note(f"{group.volumes[0].id} on {group.node} is recreated empty")
        for container in host.databases.users(group.volume_ids):
            host.engine.kill(container.allocation)
        for volume in group.volumes:
            host.volumes.recreate(volume.id)
            self._destroyed(group.node, volume.id)

    def _owners_with_standby(self) -> list[NodeId]:
        leader = self._cluster.leader
        standbys = () if leader is None else leader.replica.state.standbys.values()
        return [one.source for one in standbys if one.data_at_ms is not None]

    def _lose_any_owner(self) -> None:
        if nodes := self._owners_with_standby():
            self._lose(self._rng.pick(nodes))

    def _lose_new_owner(self) -> None:
        """Strike between a move and the next refresh, while the standby still has the former owner's data."""
        hosts = volume_hosts(self._cluster)
        for node in self._owners_with_standby():
            if not hosts[node].volumes.served_at and node not in self._lost_early:
                self._lost_early.add(node)
                self._lose(node)

    def _lose(self, node: NodeId) -> None:
        """Cut off an owner for long enough to promote its standby. Usually it also reboots before it reconnects."""
        cluster = self._cluster
        victim, for_s = cluster.hosts[node], self._rng.uniform(12, 28)
        others = [one for one in cluster.hosts if one != victim.node]
        ways = [way for one in others for way in ((one, victim.node), (victim.node, one))]
        self.done["owner_outage"] += 1
        self._world.note(f"{victim.node} is cut off for {for_s:.2f} s")
        cluster.cut(ways)
        self._world.after(for_s, lambda: cluster.restore(ways))
        if self._rng.happens(0.6):
            self._away[victim] = None
            victim.lose_power()
            self._world.after(self._rng.uniform(0.2, 0.8) * for_s, lambda: self._return(victim))
