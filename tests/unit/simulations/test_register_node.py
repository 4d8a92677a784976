"""One simulated node: what it keeps of the driver's rules, and how it dies."""

from consensus.raft import RaftConfig
from orca.model.ids import NodeId
from simulations.checker_base import CheckerSet
from simulations.checkers.raft import ElectionSafety, LogMatching, StateMachineSafety
from simulations.network import Network
from simulations.raft_host import Tuning
from simulations.register_node import RegisterNode
from simulations.registers import Done, Kind, Operation, Rejected, Response
from simulations.world import World

A = NodeId("a")


class Alone:
    """A group of one node."""

    def __init__(self, seed: int = 1, tuning: Tuning | None = None) -> None:
        self.world = World(seed)
        self.judge = CheckerSet(self.world, [ElectionSafety(), LogMatching(), StateMachineSafety()])
        network: Network[bytes] = Network(self.world)
        self.process = RegisterNode(
            A, frozenset({A}), self.world, network, self.judge, tuning or Tuning(raft=RaftConfig())
        )
        self.answers: list[Response] = []
        self.process.start()
        self.run(1.0)

    def run(self, for_s: float) -> None:
        self.world.run(self.world.now + for_s)
        assert self.judge.violations == []

    def ask(self, word: str, kind: Kind = Kind.WRITE) -> None:
        operation = Operation(request=f"r-{word}", key="k", kind=kind, word=word)
        self.process.submit(operation, self.answers.append)

    def read(self) -> str:
        self.ask("", Kind.READ)
        self.run(1.0)
        answer = self.answers[-1]
        assert isinstance(answer, Done)
        return answer.outcome.value


def test_write_is_acknowledged_after_it_is_on_disk() -> None:
    alone = Alone()
    alone.ask("x")
    assert alone.answers == []
    before = alone.process.durable().last_index
    alone.run(1.0)
    assert isinstance(alone.answers[0], Done)
    assert alone.process.durable().last_index == before + 1
    assert alone.read() == "x"


def test_acknowledged_write_survives_a_restart() -> None:
    alone = Alone()
    alone.ask("x")
    alone.run(1.0)
    alone.process.crash()
    assert not alone.process.is_up
    alone.process.start()
    alone.run(1.0)
    assert alone.read() == "x"


def test_write_in_flight_at_a_crash_is_unacknowledged_and_atomic() -> None:
    found = set()
    for seed in range(60):
        alone = Alone(seed)
        alone.ask("x")
        alone.process.crash()
        assert alone.process.counts.crashes_while_writing == 1
        alone.process.start()
        alone.run(1.0)
        assert alone.answers == []
        found.add(alone.read())
    assert found == {"", "x"}


def test_writes_queued_during_a_write_are_batched() -> None:
    alone = Alone()
    writes = alone.process.disk.counts.writes
    for word in "abcdef":
        alone.ask(word)
    alone.run(1.0)
    assert len(alone.answers) == 6
    assert alone.process.disk.counts.writes == writes + 2


def test_stalled_node_responds_afterwards() -> None:
    alone = Alone()
    alone.process.pause(3.0)
    alone.ask("x")
    alone.run(2.9)
    assert alone.answers == []
    alone.run(0.5)
    assert isinstance(alone.answers[0], Done)


def test_write_that_finishes_during_a_stall_waits_for_the_node() -> None:
    alone = Alone()
    alone.ask("x")
    alone.process.pause(3.0)
    alone.run(2.9)
    assert alone.answers == []
    alone.run(0.5)
    assert isinstance(alone.answers[0], Done)


def test_full_disk_rejects_definitely() -> None:
    alone = Alone()
    alone.process.disk.is_full = True
    alone.ask("x")
    alone.run(1.0)
    assert alone.answers == [Rejected()]
    assert alone.process.counts.saves_failed == 1
    alone.process.disk.is_full = False
    assert alone.read() == ""


def test_node_crashes_between_effects_on_request() -> None:
    alone = Alone()
    died: list[RegisterNode] = []
    alone.process.on_crash = died.append
    alone.process.tuning.crash_chance = 1.0
    alone.ask("x")
    alone.run(1.0)
    assert died == [alone.process]
    assert alone.process.counts.crashes_between_effects == 1


def test_permanently_lost_node_does_not_start() -> None:
    alone = Alone()
    alone.process.is_permanently_down = True
    alone.process.crash()
    alone.process.start()
    assert not alone.process.is_up


def test_long_log_is_snapshotted_and_a_restart_loads_the_snapshot() -> None:
    alone = Alone(tuning=Tuning(log_entries_kept=5))
    for number in range(30):
        alone.ask(f"w{number}", Kind.APPEND)
        alone.run(0.1)
    assert alone.process.counts.snapshots_taken >= 4
    value = alone.read()
    alone.process.crash()
    alone.process.start()
    assert alone.process.state.applied > 20
    alone.run(1.0)
    assert alone.read() == value
