"""Inject faults into a Raft group at random times until stopped."""

from collections.abc import Callable

from orca.model.ids import NodeId
from simulations.disk_restorer import DiskRestorer
from simulations.fault_selection import FaultMix
from simulations.network import Conditions, Network
from simulations.register_node import RegisterNode
from simulations.world import World

_RESTART_S = 1.0


class Nemesis:
    """The fault injector. `done` counts the faults that no other component counts."""

    def __init__(
        self,
        world: World,
        network: Network[bytes],
        processes: dict[NodeId, RegisterNode],
        mood: FaultMix,
    ) -> None:
        self.done = {"crash": 0, "crash_all": 0, "partition": 0, "transfer": 0, "drift": 0}
        self.restorer = DiskRestorer(world, processes)
        self._world = world
        self._network = network
        self._processes = processes
        self._mood = mood
        self._rng = world.random_stream("nemesis")
        self.is_over = False

    def start(self) -> None:
        """Set the network conditions and start injecting faults."""
        mood, conditions = self._mood, self._network.conditions
        conditions.loss, conditions.duplication = mood["loss"], mood["duplication"]
        conditions.reordering = mood["reordering"]
        if mood.has("slow_network"):
            conditions.delay_s_mean = mood["slow_network"]
        for knob, action in (
            ("partition", self._partition),
            ("one_way", self._one_way),
            ("clog", self._clog),
            ("crash", self._crash),
            ("crash_all", self._crash_all),
            ("pause", self._pause),
            ("disk_full", self._fill_disk),
            ("transfer", self._transfer),
        ):
            if mood.has(knob):
                self._repeat(mood[knob], action)
        # Together with a destroyed node, a restore could lose the disks of a majority.
        if mood.has("restore") and not mood.has("kill"):
            self._repeat(mood["restore"], lambda: self.restorer.restore(self._pick()))

    def adopt(self, process: RegisterNode) -> None:
        """Subject a new node to faults too."""
        process.on_crash = self._restart_later
        process.cluster_nodes = lambda: tuple(self._processes)
        if self._mood.has("drift"):
            rate = 1 + self._rng.uniform(-1, 1) * self._mood["drift"]
            process.clock.set(self._world.now, rate=rate)
            self.done["drift"] += 1

    def stop(self) -> None:
        """Heal the network, disks and clocks, and restart every node that is not permanently dead."""
        self.is_over = True
        self._network.heal()
        self._network.conditions = Conditions()
        for process in self._processes.values():
            process.tuning.crash_chance = 0.0
            process.tuning.sync_s = 0.002
            process.disk.is_full = False
            process.clock.set(self._world.now, rate=1.0)
            if not process.is_up and not process.is_permanently_down:
                process.start()

    def _repeat(self, mean_s: float, action: Callable[[], None]) -> None:
        def again() -> None:
            if not self.is_over:
                action()
                self._world.after(self._rng.pause_s(mean_s), again)

        self._world.after(self._rng.pause_s(mean_s), again)

    def _up(self) -> list[RegisterNode]:
        return [process for process in self._processes.values() if process.is_up]

    def _pick(self) -> RegisterNode | None:
        """Pick a running node, favoring the leader."""
        up = self._up()
        if not up:
            return None
        leaders = [process for process in up if process.is_leader]
        return self._rng.pick(leaders) if leaders and self._rng.happens(0.4) else self._rng.pick(up)

    def _partition(self) -> None:
        """Partition the nodes temporarily, often isolating the leader."""
        names = list(self._processes)
        victim = self._pick()
        if victim is not None and self._rng.happens(0.4):
            side = [victim.node]
        else:
            side = [name for name in names if self._rng.happens(0.5)]
        others = [name for name in names if name not in side]
        ways = [(a, b) for a in side for b in others] + [(b, a) for a in side for b in others]
        self.done["partition"] += bool(ways)
        self._cut_for(ways, self._rng.uniform(0.5, 5))

    def isolate(self, node: NodeId, pause_s: float) -> None:
        """Cut `node` off from all others, including the messages that are on their way."""
        others = [name for name in self._processes if name != node]
        self._cut_for([(node, other) for other in others] + [(other, node) for other in others], pause_s)

    def _one_way(self) -> None:
        """Drop one node's inbound or outbound traffic, with one peer or all."""
        victim = self._pick()
        others = [name for name in self._processes if victim is not None and name != victim.node]
        if victim is None or not others:
            return
        if self._rng.happens(0.5):
            others = [self._rng.pick(others)]
        is_deaf = self._rng.happens(0.5)
        ways = [(name, victim.node) if is_deaf else (victim.node, name) for name in others]
        self._cut_for(ways, self._rng.uniform(0.5, 5))

    def _cut_for(self, ways: list[tuple[NodeId, NodeId]], pause_s: float) -> None:
        self._world.note(f"cut for {pause_s:.2f} s: {' '.join(f'{a}>{b}' for a, b in ways)}")
        for sender, to in ways:
            self._network.cut(sender, to)

        def heal() -> None:
            for sender, to in ways:
                self._network.restore(sender, to)

        self._world.after(pause_s, heal)

    def _clog(self) -> None:
        names = list(self._processes)
        sender, to = self._rng.pick(names), self._rng.pick(names)
        if sender != to:
            self._network.clog(sender, to, self._world.now + self._rng.uniform(0.2, 2.5))

    def _crash(self) -> None:
        victim = self._pick()
        if victim is not None:
            self.done["crash"] += 1
            victim.crash()

    def _crash_all(self) -> None:
        up = self._up()
        self.done["crash_all"] += bool(up)
        for process in up:
            process.crash()

    def _pause(self) -> None:
        """Pause a node, often for longer than an election timeout."""
        victim = self._pick()
        if victim is not None:
            victim.pause(self._rng.uniform(0.2, 4))

    def _fill_disk(self) -> None:
        victim = self._pick()
        if victim is None:
            return
        disk = victim.disk
        disk.is_full = True
        self._world.note(f"the disk of {victim.node} is full")

        def free() -> None:
            disk.is_full = False

        self._world.after(self._rng.uniform(0.3, 3), free)

    def _transfer(self) -> None:
        leaders = [process for process in self._up() if process.is_leader]
        if leaders:
            leader = self._rng.pick(leaders)
            to = None if self._rng.happens(0.3) else self._rng.pick(list(self._processes))
            self.done["transfer"] += 1
            leader.transfer(to)

    def _restart_later(self, process: RegisterNode) -> None:
        if self.is_over:
            self._world.after(0.1, lambda: self._start(process))
        else:
            self._world.after(self._rng.pause_s(_RESTART_S), lambda: self._start(process))

    @staticmethod
    def _start(process: RegisterNode) -> None:
        if not process.is_up and not process.is_permanently_down:
            process.start()
