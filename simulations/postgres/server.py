"""A model of a Postgres server under its supervisor."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from node.app_data.postgres.member import Decision
from node.app_data.postgres.protocol import (
    Action,
    Chore,
    Contact,
    Files,
    Observation,
    PrimaryProbe,
    Request,
    Sender,
    Server,
    Settings,
    names_setting,
    standby_name,
)
from orca.model.postgres import WalPosition
from simulations.world import RandomStream, World

TIMEOUT_S: Final = 4.0
WAL_KEPT: Final = 150
Record = tuple[int, int]
"""A timeline, and a number that no other record has."""


@dataclass
class Data:
    """What a volume holds. The stored state belongs to `group`."""

    wal: list[Record] = field(default_factory=list)
    is_standby: bool = False
    group: str = ""
    copy: str = ""
    version: int = 0
    timeline: int = 0
    has_unlogged_tables: bool = False
    is_rolled_back: bool = False
    """It is from an earlier time, which no member knows."""


@dataclass
class Troubles:
    """What ails a host's server. While it hangs, it stays connected but writes nothing."""

    is_hung: bool = False
    is_full: bool = False
    is_replay_slow: bool = False
    rejects_orca: bool = False
    drops_large_packets: bool = False
    """Probes pass, but no WAL does."""


class Container:
    """A running container of `group`, or of a plain server if that is empty. `dial` reaches another by address."""

    def __init__(
        self,
        world: World,
        rng: RandomStream,
        data: Data,
        group: str,
        dial: Callable[[str], Container | None],
        troubles: Troubles,
    ) -> None:
        self._world, self._rng, self._dial = world, rng, dial
        self.troubles = troubles
        self.data, self.group = data, group
        if data.group != group:
            data.group, data.copy, data.version, data.timeline = group, "", 0, 0
        self.running: Action | None = None if group else Action.START
        self.settings = Settings()
        self.active = Settings()
        """The settings that the server has loaded."""
        self.senders: dict[str, tuple[int, float]] = {}
        self._streamed_at = -TIMEOUT_S
        self._is_stopping = False
        self._failure = ""
        self._responded_at = world.now
        self._probe: PrimaryProbe | None = None
        self._verified_wal: tuple[WalPosition, bool] | None = None

    @property
    def is_primary(self) -> bool:
        """Whether the server accepts writes."""
        return self.running is Action.START and not (self.data.is_standby or self._is_stopping)

    def write(self) -> None:
        """Append a commit."""
        if not self.troubles.is_hung:
            self.data.wal.append((self._position().timeline, self._world.moment()))

    def acknowledged(self) -> list[Record]:
        """Return the commits for which no client waits any longer."""
        flushed = (lsn for name, (lsn, _) in self.senders.items() if name in self.active.names)
        return self.data.wal[: max(flushed, default=0) if self.active.names else None]

    def tick(self) -> None:
        """Let each process make progress, or not."""
        now, chance = self._world.now, self._rng
        self.senders = {name: one for name, one in self.senders.items() if now - one[1] < TIMEOUT_S}
        if self.active != self.settings and chance.happens(0.4):
            self.active, self._streamed_at = self.settings, -TIMEOUT_S
        if self.running is Action.START and self.data.is_standby and chance.happens(0.6):
            self._stream()
        if self.troubles.is_hung:
            return
        if self._is_stopping and chance.happens(0.5):
            self.running, self._is_stopping, self.senders = None, False, {}
        elif self.running not in {None, Action.START} and chance.happens(0.3):
            self._finish_job()

    def perform(self, request: Request) -> None:
        """Do what the supervisor does."""
        data, action = self.data, request.action
        if action in {Action.STOP, Action.KILL} and self.running:
            self._is_stopping = True
            return
        data.version, self.settings = request.version, request.settings
        if action in {Action.CLONE, Action.REWIND, Action.ADOPT}:
            self.running = action
            data.copy = "" if action is Action.REWIND else data.copy
            return
        data.timeline = request.timeline or data.timeline
        if action is Action.START:
            self.running, self.active, self._streamed_at = action, self.settings, -TIMEOUT_S
            self._verified_wal = None
        elif action is Action.PROMOTE:
            data.is_standby = False
            data.wal.append((self._position().timeline + 1, self._world.moment()))

    def do_chores(self, decision: Decision) -> None:
        """Do those of the daemon's chores on which a failover depends."""
        if Chore.VERIFY_WAL in decision.chores and decision.required_wal is not None:
            self._verified_wal = (decision.required_wal, self._position() >= decision.required_wal)
        if Chore.PROBE_PRIMARY not in decision.chores:
            return
        other = self._source(decision.upstream)
        contact = Contact.DOWN if other is None else other.contact()
        if other is not None and contact is Contact.RESPONDS:
            other.write()
        if contact is not Contact.PENDING:
            self._probe = PrimaryProbe(self._world.now, contact)

    def contact(self) -> Contact:
        """Return what Orca finds when it connects."""
        if self.running is not Action.START or self._is_stopping:
            return Contact.DOWN
        if self.troubles.is_hung:
            return Contact.PENDING
        return Contact.REJECTS if self.troubles.rejects_orca else Contact.RESPONDS

    def observe(self) -> Observation:
        """Return what the supervisor responds and the daemon finds."""
        data, active, contact = self.data, self.active, self.contact()
        is_up = contact is Contact.RESPONDS
        if contact is not Contact.PENDING:
            self._responded_at = self._world.now
        is_streaming = self._world.now - self._streamed_at < TIMEOUT_S
        server = Server(
            in_recovery=data.is_standby,
            is_streaming=is_streaming,
            is_idle=data.is_standby and not is_streaming and not self.troubles.is_replay_slow,
            has_upstream=bool(active.upstream),
            names=names_setting(active.names),
            senders=tuple(Sender(name, True, name in active.names, lsn) for name, (lsn, _) in self.senders.items()),
        )
        return Observation(
            running=self.running,
            is_stopping=self._is_stopping,
            is_standby_data=data.is_standby,
            copy=data.copy,
            version=data.version,
            timeline=data.timeline,
            major=17,
            failure=self._failure,
            settings=self.settings,
            contact=contact,
            idle_rounds=int(self._world.now - self._responded_at),
            files=Files(
                version=data.version,
                free_bytes=0 if self.troubles.is_full else 2**40,
                has_reserve=True,
                has_unlogged_tables=data.has_unlogged_tables,
            ),
            primary_probe=self._probe,
            verified_wal=self._verified_wal,
            server=server if is_up else None,
            position=self._position() if is_up else None,
        )

    def _position(self) -> WalPosition:
        return WalPosition(self.data.wal[-1][0] if self.data.wal else 1, len(self.data.wal))

    def _source(self, address: str) -> Container | None:
        other = self._dial(address)
        is_right = other is not None and (other.group, other.active.epoch) == (self.group, self.settings.epoch)
        return other if other is not None and is_right and other.is_primary else None

    def _stream(self) -> None:
        other, wal = self._dial(self.active.upstream), self.data.wal
        if other is None or other.running is not Action.START or other.group != self.group:
            return
        if self.troubles.drops_large_packets or other.troubles.drops_large_packets:
            return
        theirs = other.data.wal
        if theirs[len(wal) - 1 : len(wal)] == wal[-1:] and len(theirs) - len(wal) <= WAL_KEPT:
            wal += theirs[len(wal) : len(wal) + (0 if self.troubles.is_hung else self._rng.between(1, 8))]
            self._streamed_at = self._world.now
            other.senders[standby_name(self.active.epoch, self.data.copy)] = (len(wal), self._world.now)

    def _finish_job(self) -> None:
        data, job, self.running, self._is_stopping = self.data, self.running, None, False
        if job is Action.ADOPT:
            data.is_standby = False
            self.write()
        elif (source := self._source(self.settings.upstream)) is not None:
            data.wal, data.is_standby, data.timeline = list(source.data.wal), True, source.data.wal[-1][0]
            data.is_rolled_back = False
        else:
            self._failure = "cannot reach the primary"
            return
        data.copy, self._failure = f"c{self._world.moment()}", ""
