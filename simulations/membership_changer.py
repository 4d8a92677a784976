"""Change a running Raft group: add learners, promote and remove members, and replace dead voters."""

from collections.abc import Callable

from consensus.log_store_interface import EntryKind, Membership, decode_membership
from consensus.raft import AddLearner, MembershipChange, Promote, Remove
from orca.model.ids import NodeId
from simulations.fault_selection import FaultMix
from simulations.register_node import RegisterNode
from simulations.world import World

_VOTERS_MAX = 7
_NODES_MAX = 12


class MembershipChanger:
    """Requests one membership change after another from the current leader.

    It never destroys the quorum: in every configuration that any node knows, committed or not, the voters that can
    still restart form a majority. `make` starts a new, empty node.
    """

    def __init__(
        self, world: World, processes: dict[NodeId, RegisterNode], mood: FaultMix, make: Callable[[], RegisterNode]
    ) -> None:
        self.changed = 0
        self._seen: Membership | None = None
        self.killed = 0
        self.replaced = 0
        self._world = world
        self._processes = processes
        self._mood = mood
        self._make = make
        self._rng = world.random_stream("keeper")
        self._dead: NodeId | None = None
        self._replacement: NodeId | None = None
        self._is_over = False

    @property
    def is_idle(self) -> bool:
        """Whether no replacement is in progress."""
        return self._dead is None

    def start(self) -> None:
        """Start making changes."""
        if self._mood.has("change"):
            self._later(self._mood["change"], self._change_something)
        if self._mood.has("kill"):
            self._later(self._mood["kill"], self._kill)
            self._later(0.7, self._replace)

    def stop(self) -> None:
        """Stop killing nodes and making changes, but finish a replacement in progress."""
        self._is_over = True

    def _later(self, mean_s: float, action: Callable[[], None]) -> None:
        def again() -> None:
            action()
            if not self._is_over or self._dead is not None:
                self._world.after(self._rng.pause_s(mean_s), again)

        self._world.after(self._rng.pause_s(mean_s), again)

    def _leader(self) -> RegisterNode | None:
        """Return a leader that can process a change immediately. A queued change could take effect after a kill."""
        leaders = [process for process in self._processes.values() if process.is_leader and process.is_free]
        return max(leaders, key=lambda process: process.machine.term) if leaders else None

    def can_lose(self, node: NodeId) -> bool:
        """Return whether a quorum can still recover if `node` is lost permanently."""
        return all(self._is_viable(group, without=node) for group in self._known_groups())

    # Replacing dead voters.

    def _kill(self) -> None:
        """Kill one voter permanently."""
        if self._is_over or self._dead is not None or len(self._processes) >= _NODES_MAX:
            return
        victims = [process for process in self._processes.values() if not process.is_permanently_down]
        victim = self._rng.pick(victims)
        is_voter = any(victim.node in group.voters for group in self._known_groups())
        if not is_voter or not self.can_lose(victim.node):
            return
        self._world.note(f"{victim.node} is gone for good")
        self.killed += 1
        self._dead, self._replacement = victim.node, None
        victim.is_permanently_down = True
        victim.crash()

    def _replace(self) -> None:
        """Add a learner, promote it, then remove the dead voter."""
        leader = self._leader()
        if self._dead is None or leader is None:
            return
        group = leader.machine.membership
        if self._dead not in group.members:
            if self._is_known_to_quorum(group):
                self._dead = None
                self.replaced += 1
            return
        if self._replacement is None:
            self._replacement = self._make().node
        if self._replacement not in group.members:
            leader.change(AddLearner(node=self._replacement))
        elif self._replacement in group.learners and len(group.voters) < _VOTERS_MAX:
            leader.change(Promote(node=self._replacement))
        else:
            leader.change(Remove(node=self._dead))

    # Random changes.

    def _change_something(self) -> None:
        leader = self._leader()
        if leader is not None and leader.machine.membership != self._seen:
            self.changed += self._seen is not None
            self._seen = leader.machine.membership
        if self._is_over or leader is None:
            return
        group = leader.machine.membership
        changes: list[MembershipChange] = []
        strangers = [
            name for name, one in self._processes.items() if name not in group.members and not one.is_permanently_down
        ]
        if strangers:
            changes.append(AddLearner(node=self._rng.pick(strangers)))
        elif len(self._processes) < _NODES_MAX:
            changes.append(AddLearner(node=self._make().node))
        if group.learners and len(group.voters) < _VOTERS_MAX:
            changes.append(Promote(node=self._rng.pick(group.learners)))
        removable = [name for name in group.members if self._may_remove(group, name)]
        if removable:
            changes.append(Remove(node=self._rng.pick(removable)))
        if changes:
            leader.change(self._rng.pick(changes))

    def _may_remove(self, group: Membership, name: NodeId) -> bool:
        after = Membership(voters=tuple(one for one in group.voters if one != name))
        return name != self._replacement and bool(after.voters) and self._is_viable(after)

    def _is_known_to_quorum(self, group: Membership) -> bool:
        knowing = [name for name in group.voters if self._processes[name].membership == group]
        return 2 * len(knowing) > len(group.voters)

    def _known_groups(self) -> list[Membership]:
        """Return every configuration that a recoverable node may use: its last committed one and any later ones."""
        groups: list[Membership] = []
        for process in self._processes.values():
            if not process.is_permanently_down:
                groups += self._groups_of(process)
        return [group for group in groups if group.voters]

    @staticmethod
    def _groups_of(process: RegisterNode) -> list[Membership]:
        loaded = process.disk.durable
        snapshot = loaded.snapshot
        first = None if snapshot is None else snapshot.meta.membership
        known = [first or Membership(voters=tuple(sorted(process.voters)))]
        committed = process.machine.commit_index if process.is_up else loaded.snapshot_index
        for entry in loaded.entries:
            if entry.kind is EntryKind.MEMBERSHIP:
                group = decode_membership(entry.payload)
                known = [group] if entry.index <= committed else [*known, group]
        return known if process.membership is None else [*known, process.membership]

    def _is_viable(self, group: Membership, without: NodeId | None = None) -> bool:
        living = [name for name in group.voters if name != without and not self._processes[name].is_permanently_down]
        return 2 * len(living) > len(group.voters)
