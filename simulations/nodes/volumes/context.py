"""What all simulated transfer jobs share. A job is a generator that yields the seconds for which it waits."""

from collections.abc import Callable, Generator
from typing import Final

from consensus.scheduler.context import SchedulingContext, build_context
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import LogIndex
from orca.model.units import WallMs
from simulations.nodes.cluster import Ids
from simulations.nodes.node import Daemon
from simulations.nodes.volumes.databases import Databases
from simulations.nodes.volumes.disk import VolumeDisk

type Steps[T] = Generator[float, None, T]
STEP_S: Final = 0.03
"""Mean duration of a file operation."""
WAKE_S: Final = 0.02
"""How soon a job notices an event that it waits for."""
POLL_S: Final = 0.25
RETRY_S: Final = 1.0
READ_S: Final = 5.0


class Task:
    """Runs `steps` in a daemon until they end, the task is cancelled or the daemon exits."""

    def __init__(self, daemon: Daemon, steps: Steps[None]) -> None:
        self.is_over = False
        self._lifetime = daemon.lifetime
        self._steps = steps
        self._lifetime.after(0.0, self._advance)

    def cancel(self) -> None:
        """End the task before its next step."""
        self._steps.close()

    def _advance(self) -> None:
        pause_s = next(self._steps, None)
        if pause_s is None:
            self.is_over = True
        else:
            self._lifetime.after(pause_s, self._advance)


def situation_of(daemon: Daemon) -> SchedulingContext:
    """Return the scheduler's inputs as a node sees them."""
    return build_context(daemon.replica.state, daemon.observed_state(), daemon.wall(), daemon.wall())


class TransferContext:
    """One daemon's view. `before_step` may crash it. `stated` receives each time that it states for a copy."""

    def __init__(
        self,
        daemon: Daemon,
        disk: VolumeDisk,
        databases: Databases,
        before_step: Callable[[], None],
        stated: Callable[[WallMs], None],
    ) -> None:
        self.daemon = daemon
        self.node = daemon.node
        self.disk = disk
        self.databases = databases
        self.stated = stated
        self.rng = daemon.world.random_stream(f"{daemon.node}/{daemon.host.incarnations}/transfers")
        self.ids = Ids(self.rng)
        self._before_step = before_step

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        return self.daemon.replica.state

    def step(self, mean_s: float = STEP_S) -> Steps[None]:
        """Let the time of one operation pass, during which the node may crash."""
        self._before_step()
        yield self.rng.pause_s(mean_s)

    def read_barrier(self) -> Steps[None]:
        """Wait until the state has everything that was committed before. Raises NotAvailableError."""
        daemon, give_up_at = self.daemon, self.daemon.now() + READ_S
        found: list[LogIndex | None] = []
        daemon.replica.read_index(found.append)
        while not found or found[0] is None or daemon.replica.applied < found[0]:
            if found == [None] or daemon.now() > give_up_at:
                raise NotAvailableError("no leader confirmed the read")
            yield WAKE_S

    def settle(self, command: Command) -> Steps[Outcome]:
        """Propose `command` until it is known to be applied or rejected."""
        yield from self.step()
        while True:
            ends: list[Outcome | OrcaError] = []
            self.daemon.world.note(f"{self.node} proposes {command}")
            self.daemon.replica.propose(command, ends.append)
            self._before_step()
            while not ends:
                yield WAKE_S
            if isinstance(ends[0], Outcome):
                return ends[0]
            yield RETRY_S

    def commit(self, command: Command) -> Steps[None]:
        """Like `settle`, but raise ConflictError if the command is rejected."""
        outcome = yield from self.settle(command)
        if outcome.error:
            raise ConflictError(outcome.message)
