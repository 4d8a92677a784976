"""Inject faults into a cluster of complete nodes at random times until stopped."""

from collections.abc import Callable

from simulations.fault_selection import FaultMix
from simulations.network import Conditions
from simulations.nodes.cluster import Cluster, Link
from simulations.nodes.node import Host

RESTART_S = 2.0
"""Mean downtime of a crashed daemon."""
SYNC_S = 0.002


class NodeNemesis:
    """The fault injector. `done` counts the faults that no other component counts."""

    def __init__(self, cluster: Cluster, mood: FaultMix) -> None:
        self.done = dict.fromkeys(
            ("crash", "power", "away", "pause", "clock_jump", "death", "engine", "drift", "slow_node"), 0
        )
        self.is_over = False
        self._cluster = cluster
        self._world = cluster.world
        self._mood = mood
        self._rng = cluster.world.random_stream("nemesis")
        self._away: dict[Host, None] = {}

    def start(self) -> None:
        """Set the network conditions and start injecting faults."""
        mood = self._mood
        for conditions in (self._cluster.network.conditions, self._cluster.group.network.conditions):
            conditions.loss, conditions.duplication = mood["loss"], mood["duplication"]
            if mood.has("slow_network"):
                conditions.delay_s_mean = mood["slow_network"]
        actions: dict[str, Callable[[], None]] = {
            "partition": self._partition,
            "one_way": self._one_way,
            "crash": lambda: self._end("crash", Host.crash, self._rng.pause_s(RESTART_S)),
            "power": lambda: self._end("power", Host.lose_power, self._rng.pause_s(2 * RESTART_S)),
            "away": lambda: self._end("away", Host.lose_power, self._rng.uniform(12, 40)),
            "pause": self._pause,
            "disk_full": self._fill_disk,
            "clock_jump": self._jump,
            "death": self._kill_container,
            "engine": self._lose_engine,
        }
        for knob, action in actions.items():
            if mood.has(knob):
                self._repeat(mood[knob], action)
        for host in self._cluster.hosts.values():
            self._degrade(host)
        self._watch()

    def _degrade(self, host: Host) -> None:
        """Apply the faults that affect a host continuously."""
        mood, tuning = self._mood, host.replica.tuning
        tuning.crash_chance = mood["crash_between"]
        tuning.sync_s = mood["slow_disk"] or SYNC_S
        if mood.has("drift"):
            rate = 1 + self._rng.uniform(-1, 1) * mood["drift"]
            host.replica.clock.set(self._world.now, rate=rate)
            self.done["drift"] += 1
        if mood.has("slow_node") and self._rng.happens(0.3):
            host.member.slow_s = mood["slow_node"]
            self.done["slow_node"] += 1

    def stop(self) -> None:
        """Heal all faults and restart the nodes that are down."""
        self.is_over = True
        cluster = self._cluster
        for network in (cluster.network, cluster.group.network):
            network.heal()
        cluster.network.conditions = Conditions()
        cluster.group.network.conditions = Conditions()
        for host in cluster.hosts.values():
            host.replica.tuning.crash_chance = 0.0
            host.replica.tuning.sync_s = SYNC_S
            host.replica.disk.is_full = False
            host.replica.clock.set(self._world.now, rate=1.0)
            host.wall_skew_ms = 0
            host.member.recover()
            host.engine.set_available(is_available=True)
            cluster.start(host)

    def _repeat(self, mean_s: float, action: Callable[[], None]) -> None:
        def again() -> None:
            if not self.is_over:
                action()
                self._world.after(self._rng.pause_s(mean_s), again)

        self._world.after(self._rng.pause_s(mean_s), again)

    def _watch(self) -> None:
        """Restart crashed daemons, as a service manager would."""
        if self.is_over:
            return
        for host in self._cluster.hosts.values():
            if not host.is_up and host not in self._away:
                self._away[host] = None
                self._world.after(self._rng.pause_s(RESTART_S), lambda one=host: self._return(one))  # type: ignore[misc]
        self._world.after(0.5, self._watch)

    def _return(self, host: Host) -> None:
        self._away.pop(host, None)
        self._cluster.start(host)

    def _pick(self) -> Host | None:
        """Pick a running node, favoring the leader."""
        up = [one for one in self._cluster.hosts.values() if one.is_up]
        leader = self._cluster.leader
        if leader is not None and leader.is_up and self._rng.happens(0.25):
            return leader
        return self._rng.pick(up) if up else None

    def _end(self, knob: str, how: Callable[[Host], None], for_s: float) -> None:
        victim = self._pick()
        if victim is not None:
            self.done[knob] += 1
            self._away[victim] = None
            how(victim)
            self._world.after(for_s, lambda: self._return(victim))

    def _partition(self) -> None:
        """Partition the cluster in two, often isolating one node."""
        hosts = list(self._cluster.hosts)
        victim = self._pick()
        side = [one for one in hosts if self._rng.happens(0.4)]
        if victim is not None and (self._rng.happens(0.4) or len(side) in (0, len(hosts))):
            side = [victim.node]
        self._cut_for([way for a in side for b in hosts if b not in side for way in ((a, b), (b, a))])

    def _one_way(self) -> None:
        """Drop one node's inbound or outbound traffic, with one peer or all."""
        victim = self._pick()
        others = [one for one in self._cluster.hosts if victim is not None and one != victim.node]
        if victim is None or not others:
            return
        if self._rng.happens(0.5):
            others = [self._rng.pick(others)]
        is_deaf = self._rng.happens(0.5)
        self._cut_for([(one, victim.node) if is_deaf else (victim.node, one) for one in others])

    def _cut_for(self, ways: list[Link]) -> None:
        pause_s = self._rng.uniform(1, 15)
        self._world.note(f"cut for {pause_s:.2f} s: {' '.join(f'{a}>{b}' for a, b in ways)}")
        self._cluster.cut(ways)
        self._world.after(pause_s, lambda: self._cluster.restore(ways))

    def _pause(self) -> None:
        victim = self._pick()
        if victim is not None:
            self.done["pause"] += 1
            victim.pause(0.2 * (15 / 0.2) ** self._rng.random())

    def _fill_disk(self) -> None:
        victim = self._pick()
        if victim is None:
            return
        disk = victim.replica.disk
        disk.is_full = True
        self._world.note(f"the disk of {victim.node} is full")

        def free() -> None:
            disk.is_full = False

        self._world.after(self._rng.uniform(0.5, 8), free)

    def _jump(self) -> None:
        """Step one host's wall clock. Its monotonic clock is unaffected."""
        victim = self._rng.pick(list(self._cluster.hosts.values()))
        victim.wall_skew_ms = int(self._rng.uniform(-1, 1) * self._rng.pick((100, 5_000, 60_000)))
        self.done["clock_jump"] += 1
        self._world.note(f"the clock of {victim.node} jumps to {victim.wall_skew_ms} ms")

    def _kill_container(self) -> None:
        hosts = [one for one in self._cluster.hosts.values() if one.engine.containers]
        if hosts:
            engine = self._rng.pick(hosts).engine
            running = [name for name, one in engine.containers.items() if one.is_running]
            if running:
                self.done["death"] += 1
                engine.kill(self._rng.pick(running))

    def _lose_engine(self) -> None:
        victim = self._pick()
        if victim is not None:
            self.done["engine"] += 1
            victim.engine.set_available(is_available=False)
            self._world.after(self._rng.uniform(1, 10), lambda: victim.engine.set_available(is_available=True))
