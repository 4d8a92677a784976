"""One node of a simulated gossip cluster, across restarts."""

from collections.abc import Callable, Mapping
from typing import Any, Final

import msgspec

from gossip.codec.packets import PacketCodec
from gossip.codec.streams import StreamReader
from gossip.effects import OpenStream, ReplyStream, SendDatagram
from gossip.events import DatagramReceived, IoEvent, StallDetected, Tick
from gossip.machine import Gossip, GossipConfig
from gossip.serf import LeaveRequested, Left, PersistPeers, Stage, TagsChanged
from gossip.swim import JoinEnded, JoinRequested
from gossip.swim_and_serf_messages import Address
from orca.model.units import Instant
from simulations.gossip_cluster.streams import Streams
from simulations.network import Network
from simulations.world import Timer, World

STALL_S: Final = 0.1
"""A timer this late counts as an event loop stall, as in the real driver."""
SOCKET_BYTES: Final = 2 * 2**20
"""Socket buffer size of a paused member. Further datagrams are dropped."""
QUEUE_S_MAX: Final = 8.0
"""Maximum backlog of a slow member. Beyond it, the socket counts as full."""
JOIN_RETRY_S: Final = 1.0
_NEVER: Final = Instant(float("inf"))


class MemberEnvironment(msgspec.Struct, kw_only=True):
    """The environment that all members of a group share.

    `publish(member, news)` receives every effect that is not I/O. Without `notices_stalls`, stalls are not reported to
    the machine, as in memberlist.
    """

    world: World
    network: Network[bytes]
    streams: Streams
    config: GossipConfig
    make_codec: Callable[[str], PacketCodec]
    publish: Callable[[Member, Any], None]
    notices_stalls: bool = True

    @property
    def tolerated_pause_s(self) -> float:
        """The longest pause for which a member must not be declared dead."""
        return self.config.swim.suspicion_multiplier * self.config.swim.probe_interval_s


class MemberCounts(msgspec.Struct, kw_only=True):
    """Counters of one node across restarts. Bytes count datagrams only."""

    steps: int = 0
    packets: int = 0
    packet_bytes: int = 0
    crashes: int = 0
    pauses: int = 0
    late: int = 0
    overflowed: int = 0


class Member:
    """A gossip node, inactive until `start`. `troubled_at` is the last time it was affected by a fault."""

    machine_type: type[Gossip] = Gossip

    def __init__(self, node: str, address: Address, tags: Mapping[str, str], around: MemberEnvironment) -> None:
        self.node = node
        self.address = address
        self.tags = dict(tags)
        self.life = 0
        self.troubled_at = Instant(float("-inf"))
        self.is_up = False
        self.is_leaving = False
        self.slow_s = 0.0
        """Mean seconds to process each message or timer."""
        self.counts = MemberCounts()
        self.machine: Gossip
        self._around = around
        self._world = around.world
        self._rng = around.world.random_stream(f"{node}/process")
        self._saved: PersistPeers | None = None
        self._seeds: tuple[Address, ...] = ()
        self._timer: Timer | None = None
        self._paused_at: Instant | None = None
        self._pause_ends_at = Instant(0.0)
        self._backlog: list[IoEvent] = []
        self._backlog_bytes = 0
        self._free_at = 0.0
        self._due = _NEVER
        self._block_ends_at = Instant(0.0)
        self._held: list[SendDatagram | OpenStream | ReplyStream] = []

    # Lifecycle

    def start(self, seeds: tuple[Address, ...] = ()) -> None:
        """Start with the saved peers, and retry joining `seeds` until one responds."""
        assert not self.is_up, f"{self.node} is up"
        around = self._around
        self.life += 1
        self.is_up, self.is_leaving = True, False
        if self.life > 1:
            self.troubled_at = self._world.now
        self.machine = self.machine_type(
            around.config,
            self.node,
            self.address,
            self.tags,
            around.make_codec(f"{self.node}/{self.life}"),
            self._world.random_stream(f"{self.node}/{self.life}"),
            self._world.now,
            life=self.life,
            saved=self._saved,
        )
        around.network.attach(self.address, self._on_datagram)
        around.streams.attach(self.address, self)
        self._world.note(f"{self.node} starts, life {self.life}")
        self._step(Tick())
        self._seeds = tuple(seed for seed in seeds if seed != self.address)
        if self._seeds:
            self._join(self.life)

    def _join(self, life: int) -> None:
        if self.life == life and self.is_up and not self.is_leaving:
            self.submit(JoinRequested(handle=life, addresses=self._seeds))

    def crash(self) -> None:
        """Crash without notifying peers."""
        if self.is_up:
            self.counts.crashes += 1
            self._world.note(f"{self.node} crashes")
            self._exit()

    def _exit(self) -> None:
        self.is_up = False
        self.troubled_at = self._world.now
        self._around.network.detach(self.address)
        self._around.streams.detach(self.address)
        self._backlog, self._backlog_bytes, self._held = [], 0, []
        self._paused_at, self._block_ends_at = None, Instant(0.0)
        self._pause_ends_at, self._free_at = Instant(0.0), 0.0
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def leave(self) -> None:
        """Leave gracefully. The process exits when that completes."""
        if self.is_up and not self.is_leaving and self.machine.serf.stage is Stage.MEMBER:
            self.is_leaving = True
            self._world.note(f"{self.node} leaves")
            self.submit(LeaveRequested())

    def retag(self, tags: Mapping[str, str]) -> None:
        """Change the tags, now and for later restarts."""
        self.tags = dict(tags)
        if self.is_up and not self.is_leaving:
            self.submit(TagsChanged(tags=self.tags))

    # Faults

    @property
    def has_no_saved_peers(self) -> bool:
        """Whether it has no saved peers from an earlier run."""
        return self._saved is None or not self._saved.peers

    @property
    def is_paused(self) -> bool:
        """Whether it is paused."""
        return self._paused_at is not None

    def is_healthy(self, for_s: float) -> bool:
        """Return whether it is up and has been fault-free for the last `for_s` seconds."""
        is_hale = self.is_up and not self.slow_s
        return is_hale and self._world.now - self.troubled_at > for_s

    def pause(self, seconds: float) -> None:
        """Pause the process. Input queues in its socket, and its timers fire late."""
        if not self.is_up:
            return
        self._world.note(f"{self.node} stands still for {seconds:.3f} s")
        self.counts.pauses += 1
        self._paused_at = self._world.now if self._paused_at is None else self._paused_at
        self._pause_ends_at = Instant(max(self._pause_ends_at, self._world.now + seconds))
        if self._pause_ends_at - self._paused_at > self._around.tolerated_pause_s:
            self.troubled_at = self._pause_ends_at
        life = self.life
        self._world.after(seconds, lambda: self._resume(life))

    def block(self, seconds: float) -> None:
        """Block all input and output for `seconds`, while timers keep running."""
        if not self.is_up:
            return
        self._block_ends_at = Instant(max(self._block_ends_at, self._world.now + seconds))
        life = self.life
        self._world.after(seconds, lambda: self._unblock(life))

    def _unblock(self, life: int) -> None:
        if self.life != life or self._world.now < self._block_ends_at - 1e-9:
            return
        held, self._held = self._held, []
        for effect in held:
            self._send(effect)
        backlog, self._backlog, self._backlog_bytes = self._backlog, [], 0
        for event in backlog:
            self.receive(event)

    @property
    def is_blocked(self) -> bool:
        """Whether input and output are blocked."""
        return self._world.now < self._block_ends_at - 1e-9

    def recover(self) -> None:
        """End any pause or slowdown."""
        if self.slow_s:
            self.slow_s, self.troubled_at = 0.0, self._world.now
        if self.is_paused:
            self._pause_ends_at = self._world.now
            self._resume(self.life)

    def _resume(self, life: int) -> None:
        if self.life != life or self._paused_at is None or self._world.now < self._pause_ends_at - 1e-9:
            return
        self._paused_at = None
        backlog, self._backlog, self._backlog_bytes = self._backlog, [], 0
        timer_first = not self._around.notices_stalls or self._rng.happens(0.5)
        if timer_first:
            self._wake_late(self._due)
        for event in backlog:
            self.receive(event)
        if not timer_first:
            self._wake_late(self._due)
        if self.is_up:
            self._arm()

    def _wake_late(self, due: Instant) -> None:
        """Handle a late timer as the real driver does."""
        late_s = self._world.now - due
        if late_s < 0 or not self.is_up:
            return
        if late_s > STALL_S:
            self.counts.late += 1
            if self._around.notices_stalls:
                self._step(StallDetected(stall_s=late_s))
        if self.is_up:
            self._step(Tick())

    # Events

    def submit(self, event: Any) -> None:
        """Process a local event."""
        if self.is_up:
            self._step(event)

    def receive(self, event: IoEvent) -> None:
        """Process network input. It is queued while the process is paused, blocked or slow."""
        if not self.is_up:
            return
        if self.is_paused or self.is_blocked:
            size = len(event.data) if isinstance(event, DatagramReceived) else 0
            if self._backlog_bytes + size > SOCKET_BYTES:
                self.counts.overflowed += 1
                return
            self._backlog_bytes += size
            self._backlog.append(event)
        elif self._free_at > self._world.now + QUEUE_S_MAX:
            self.counts.overflowed += 1
        elif self.slow_s or self._free_at > self._world.now:
            self._take_turn(lambda: self._step(event))
        else:
            self._step(event)

    def stream_input(self) -> StreamReader:
        """Create a reader for one stream."""
        return self.machine.stream_input()

    def _on_datagram(self, sender: Any, data: bytes) -> None:
        self.receive(DatagramReceived(source=sender, data=data))

    def _take_turn(self, action: Callable[[], None]) -> None:
        """Run `action` after the work that is already queued."""
        work_s = self._rng.pause_s(self.slow_s) if self.slow_s else 0.0
        self._free_at = max(self._free_at, self._world.now) + work_s
        life = self.life

        def act() -> None:
            if self.is_up and self.life == life:
                action()

        self._world.at(self._free_at, act)

    def _step(self, event: Any) -> None:
        self.counts.steps += 1
        for effect in self.machine.step(event, self._world.now):
            self._perform(effect)
        if self.is_up:
            self._arm()

    def _perform(self, effect: Any) -> None:
        match effect:
            case SendDatagram() | OpenStream() | ReplyStream():
                if self.is_blocked:
                    self._held.append(effect)
                else:
                    self._send(effect)
            case PersistPeers():
                self._saved = effect
            case JoinEnded(joined=0):
                life = self.life
                self._world.after(JOIN_RETRY_S * self._rng.uniform(1, 2), lambda: self._join(life))
            case Left():
                self._world.note(f"{self.node} has left")
                self._saved = None
                self._exit()
            case _:
                self._around.publish(self, effect)

    def _send(self, effect: SendDatagram | OpenStream | ReplyStream) -> None:
        match effect:
            case SendDatagram(to=to, data=data):
                self.counts.packets += 1
                self.counts.packet_bytes += len(data)
                self._world.note(f"{self.node} to {to.host}", data)
                self._around.network.send(self.address, to, data, len(data))
            case OpenStream():
                self._around.streams.open(self.address, effect)
            case ReplyStream(stream=stream, data=data):
                self._around.streams.reply(stream, data)

    # Timers

    def _arm(self) -> None:
        """Keep one timer set, at or before the machine's deadline."""
        self._due = deadline = self.machine.deadline()
        if self._timer is not None:
            if self._timer.when <= deadline:
                return
            self._timer.cancel()
        self._timer = None if deadline == _NEVER else self._world.at(deadline, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self.is_paused:
            return  # `_resume` checks the deadline
        due = self._due
        if due > self._world.now:
            self._arm()
        elif self.slow_s or self._free_at > self._world.now:
            self._take_turn(lambda: self._wake_late(due))
        else:
            self._step(Tick())
