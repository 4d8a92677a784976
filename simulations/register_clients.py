"""Simulated clients that operate on registers, retry on other nodes, and record their results."""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from orca.model.ids import NodeId
from simulations.operation_history import Ending, History, Record
from simulations.registers import Done, Kind, Operation, Rejected, Response
from simulations.subjects.raft_engine_interface import Subject
from simulations.world import Timer, World


class ClientConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Client settings. Times other than timeouts are means of exponential delays.

    An attempt without a response after `attempt_timeout_s` is retried with the same request id. After `patience_s` the
    client gives up with an unknown outcome. `follows_leader` is the probability of targeting the presumed leader.
    """

    think_s: float = 0.15
    retry_s: float = 0.1
    attempt_timeout_s: float = 1.5
    patience_s: float = 6.0
    follows_leader: float = 0.6
    keys: int = 3
    kinds: tuple[Kind, ...] = (Kind.READ, Kind.READ, Kind.WRITE, Kind.APPEND, Kind.APPEND, Kind.SWAP)


class Client:
    """A client that runs one operation at a time."""

    def __init__(
        self, name: str, world: World, subjects: Mapping[NodeId, Subject], history: History, manners: ClientConfig
    ) -> None:
        self.name = name
        self._world = world
        self._subjects = subjects
        self._history = history
        self._config = manners
        self._rng = world.random_stream(name)
        self._count = 0
        self._last_seen: dict[str, str] = {}
        self._record: Record | None = None
        self._is_in_doubt = False
        self._give_up_at = 0.0
        self._attempt = 0
        self._timer: Timer | None = None
        self._is_stopped = False

    @property
    def is_idle(self) -> bool:
        """Whether no operation is in progress."""
        return self._record is None

    def start(self) -> None:
        """Start after a random delay."""
        self._world.after(self._rng.pause_s(self._config.think_s), self._submit_random)

    def stop(self) -> None:
        """Finish the current operation and start no more."""
        self._is_stopped = True

    def submit(self, kind: Kind, key: str) -> None:
        """Start an operation. The client must be idle."""
        assert self._record is None, f"{self.name} waits for an answer"
        self._count += 1
        request = f"{self.name}.{self._count}"
        word = "" if kind is Kind.READ else request
        expected = self._last_seen.get(key, "") if kind is Kind.SWAP else ""
        operation = Operation(request=request, key=key, kind=kind, word=word, expected=expected)
        self._record = Record(self.name, operation, self._world.moment())
        self._history.add(self._record)
        self._is_in_doubt = False
        self._give_up_at = self._world.now + self._config.patience_s
        self._try(self._record)

    def _submit_random(self) -> None:
        if not self._is_stopped:
            self.submit(self._rng.pick(self._config.kinds), f"k{self._rng.between(1, self._config.keys)}")

    def _try(self, record: Record) -> None:
        if record is not self._record:
            return
        if self._world.now >= self._give_up_at:
            self._end(Ending.UNKNOWN if self._is_in_doubt else Ending.FAILED)
            return
        self._attempt += 1
        attempt = self._attempt
        target = self._target()
        if target is None:
            self._set_timer(self._config.retry_s, lambda: self._try(record))
            return
        self._set_timer(self._config.attempt_timeout_s, lambda: self._on_timeout(record))
        target.submit(record.operation, lambda answer: self._on_response(record, attempt, answer))

    def _target(self) -> Subject | None:
        up = [subject for subject in self._subjects.values() if subject.is_up]
        if not up:
            return None
        asked = self._rng.pick(up)
        if asked.leader is not None and self._rng.happens(self._config.follows_leader):
            leader = self._subjects.get(asked.leader)
            return leader if leader is not None and leader.is_up else asked
        return asked

    def _on_response(self, record: Record, attempt: int, answer: Response) -> None:
        if record is not self._record:
            return
        if isinstance(answer, Done):
            self._last_seen[record.operation.key] = answer.outcome.value
            record.end(Ending.DONE, self._world.moment(), answer.outcome)
            self._world.note(str(record))
            self._schedule_next()
        elif attempt == self._attempt:
            self._is_in_doubt |= not isinstance(answer, Rejected)
            self._attempt += 1  # ignore a second response to the same attempt
            self._set_timer(self._rng.pause_s(self._config.retry_s), lambda: self._try(record))

    def _on_timeout(self, record: Record) -> None:
        """Retry an attempt that timed out but may still succeed."""
        if record is self._record:
            self._is_in_doubt = True
            self._try(record)

    def _set_timer(self, pause_s: float, action: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._world.after(pause_s, action)

    def _end(self, ending: Ending) -> None:
        assert self._record is not None
        self._record.end(ending, self._world.moment())
        self._world.note(str(self._record))
        self._schedule_next()

    def _schedule_next(self) -> None:
        self._record = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if not self._is_stopped:
            self._world.after(self._rng.pause_s(self._config.think_s), self._submit_random)


def make_clients(
    count: int, world: World, subjects: Mapping[NodeId, Subject], history: History, manners: ClientConfig
) -> Sequence[Client]:
    """Create `count` clients without starting them."""
    return [Client(f"c{number}", world, subjects, history, manners) for number in range(1, count + 1)]
