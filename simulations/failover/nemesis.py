"""The faults of the hosts, and the operator's commands."""

from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from consensus.state.commands import DrainNode, RemoveNode, UndrainNode
from consensus.state.commands.failover import SwitchProject
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import NodeId
from orca.model.postgres import Priority
from simulations.failover.cluster import Cluster
from simulations.failover.machine import PROJECT
from simulations.failover.pool import MemberDirectory

SLOWNESSES: Final = ("slow_disk", "starved_cpu")
SICKNESSES: Final = (
    "large_packets",
    "rejected_certificate",
    "mute",
    "clock_step",
    "full_disk",
    "killed_engine",
    "new_address",
    "failing_send",
    "failing_start",
    *SLOWNESSES,
)
"""Faults of a host that keeps running. A `mute` one receives packets, but none of its own arrive."""
NEW_ADDRESS_S: Final = 15.0
"""The longest that a host is out of reach until its daemon has started again with a new address."""
HOST_FAULTS: Final = (
    *SICKNESSES,
    "power",
    "daemon",
    "hang",
    "hung_disk",
    "partition",
    "blip",
    "lost_control",
    "late_state",
    "late_gossip",
    "loss",
    "slow_network",
    "failing_replay",
    "full_store",
    "paused_gate",
    "old_firewall_rules",
)
"""With `lost_control`, gossip and Raft fail while all other connections work.

With `full_store`, a host applies Raft's entries without storing them. The last two are repaired by drivers that do
not run here, so only what the node reports about them is played.
"""
EVENTS: Final = (*HOST_FAULTS, "one_way", "no_quorum", "crash", "drain", "switchover", "turn_off", "settings")
DESTRUCTIONS: Final = ("wipe", "restore", "damage", "remove")
Undo = Callable[[], None]


class Nemesis:
    """`settings` are those that the operator wants. `take_images` saves the pools that `restore` goes back to."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._rng = cluster.world.random_stream("nemesis")
        self._images: dict[NodeId, dict[str, MemberDirectory]] = {}
        self.settings = self._draw_settings()

    def begin(self, event: str, node: NodeId) -> Undo:
        """Cause one of `EVENTS` on a node, and return what ends it."""
        cluster, host = self._cluster, self._cluster.hosts[node]
        cluster.world.note(f"{event} {node}")
        if event in host.machine.faults:
            return _nothing
        if event in HOST_FAULTS:
            if event == "power":
                host.reboot()
            elif event in {"daemon", "new_address"}:
                host.restart_daemon()
            elif event == "failing_start":
                self._operate("crash", node)
            host.machine.faults[event] = None
            if event == "new_address":
                cluster.world.after(self._rng.uniform(0, NEW_ADDRESS_S), partial(self._end, event, node))
                return _nothing
            return partial(self._end, event, node)
        if event == "one_way":
            other = self._rng.pick([one for one in cluster.hosts if one != node])
            host.machine.unreachable.append(other)
            return partial(host.machine.unreachable.remove, other)
        has_effect, undo = self._operate(event, node)
        if has_effect:
            cluster.felt(event)
        return undo

    def take_images(self) -> None:
        """Save an image of every pool."""
        for node, machine in self._cluster.machines.items():
            self._images[node] = {name: directory.image() for name, directory in machine.directories.items()}

    def destroy(self, event: str, node: NodeId) -> None:
        """Cause one of `DESTRUCTIONS` on a node."""
        cluster, host = self._cluster, self._cluster.hosts[node]
        machine = host.machine
        cluster.world.note(f"{event} {node}")
        if machine.directories:
            cluster.felt(event)
        if event == "damage":
            for directory in machine.directories.values():
                directory.record = replace(directory.record, damage="some of its files cannot be read")
            return
        host.reboot()
        machine.directories = self._images.pop(node) if event == "restore" else {}
        if event == "remove":
            machine.faults["removed"] = None
            cluster.observed.drop_node(node)
            assert cluster.order(RemoveNode, node=node, is_forced=True), "a forced removal is never refused"

    def _end(self, fault: str, node: NodeId) -> None:
        self._cluster.world.note(f"end of {fault} {node}")
        del self._cluster.machines[node].faults[fault]

    def _operate(self, event: str, node: NodeId) -> tuple[bool, Undo]:
        cluster = self._cluster
        match event:
            case "no_quorum":
                had_voters, cluster.has_voters = cluster.has_voters, False
                return had_voters, partial(setattr, cluster, "has_voters", True)
            case "crash":
                containers = cluster.hosts[node].containers
                victims = list(containers.running)
                for allocation in victims:
                    containers.kill(allocation)
                return bool(victims), _nothing
            case "drain":
                return cluster.order(DrainNode, node=node), partial(self._undrain, node)
            case "switchover":
                successor = self._rng.pick(list(cluster.state.nodes))
                return cluster.order(SwitchProject, project=PROJECT, node=successor), _nothing
            case "turn_off":
                return cluster.deploy(None), self._turn_on
            case _:
                assert event == "settings", event
                before, self.settings = self.settings, self._draw_settings()
                return cluster.deploy(self.settings) and self.settings != before, _nothing

    def _undrain(self, node: NodeId) -> None:
        self._cluster.order(UndrainNode, node=node)

    def _turn_on(self) -> None:
        self._cluster.deploy(self.settings)

    def _draw_settings(self) -> FailoverSpec:
        prefer = Priority.AVAILABILITY if self._rng.happens(0.3) else Priority.DURABILITY
        return FailoverSpec(standbys=self._rng.pick((1, 2, 2, 2, 3)), prefer=prefer, rebuild_after_s=40.0)


def _nothing() -> None:
    """End an event that does not last."""
