"""A simplified failure detector that stands in for gossip: which nodes are alive, and since when."""

from collections.abc import Mapping
from typing import Final

import msgspec

from node.cluster.membership.gossip_node_types import GossipNode
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState
from simulations.network import Network
from simulations.register_node import RegisterNode
from simulations.world import World

UPDATE_INTERVAL_S: Final = 0.5


class _View(msgspec.Struct):
    """One node's view of another."""

    heard_at: float
    since: float
    is_alive: bool = True


class LivenessModel:
    """Each node hears from all nodes it can reach, directly or indirectly, and considers silent ones failed.

    Failure takes `found_after_s` of silence; recovery is immediate. `zones` maps each node to its zone.
    """

    def __init__(
        self,
        world: World,
        network: Network[bytes],
        processes: Mapping[NodeId, RegisterNode],
        zones: Mapping[NodeId, str],
        found_after_s: float,
    ) -> None:
        self._world = world
        self._network = network
        self._processes = processes
        self._zones = zones
        self._found_after_s = found_after_s
        self._views: dict[NodeId, dict[NodeId, _View]] = {}

    def start(self) -> None:
        """Start updating the views periodically."""
        self._update()
        self._world.after(UPDATE_INTERVAL_S, self.start)

    def seen_by(self, node: NodeId) -> dict[NodeId, GossipNode]:
        """Return every node that `node` has seen since it started, including itself."""
        return {
            other: GossipNode(
                node=other,
                name=other,
                zone=self._zones[other],
                state=MemberState.ALIVE if view.is_alive else MemberState.FAILED,
                state_age_s=self._world.now - view.since,
            )
            for other, view in self._views.get(node, {}).items()
        }

    def _update(self) -> None:
        awake = [node for node, one in self._processes.items() if one.is_up and not one.is_paused]
        self._views = {node: views for node, views in self._views.items() if self._processes[node].is_up}
        while awake:
            connected = self._connected_with(awake[0], awake)
            awake = [node for node in awake if node not in connected]
            for node in connected:
                self._update_views(node, connected)

    def _connected_with(self, first: NodeId, awake: list[NodeId]) -> list[NodeId]:
        found, rest = [first], [node for node in awake if node != first]
        for node in found:
            near = [other for other in rest if not self._is_cut(node, other)]
            found += near
            rest = [other for other in rest if other not in near]
        return found

    def _is_cut(self, one: NodeId, other: NodeId) -> bool:
        return self._network.is_cut(one, other) or self._network.is_cut(other, one)

    def _update_views(self, node: NodeId, heard: list[NodeId]) -> None:
        now, views = self._world.now, self._views.setdefault(node, {})
        for other in heard:
            view = views.setdefault(other, _View(heard_at=now, since=now))
            view.heard_at = now
            if not view.is_alive:
                view.is_alive, view.since = True, now
        for view in views.values():
            if view.is_alive and now - view.heard_at > self._found_after_s:
                view.is_alive, view.since = False, now
