"""Simulated clients against scripted nodes."""

from collections.abc import Callable

from orca.model.ids import NodeId
from simulations.operation_history import Ending, History
from simulations.register_clients import Client, ClientConfig
from simulations.registers import Done, Kind, Operation, Outcome, Registers, Rejected, Response, Unknown
from simulations.subjects.raft_engine_interface import Reply
from simulations.world import World


class Scripted:
    """A node that answers as `script` says; None for silence."""

    def __init__(self, name: str, script: Callable[[Operation], Response | None], leader: str | None = None) -> None:
        self.node = NodeId(name)
        self.is_up = True
        self.leader = None if leader is None else NodeId(leader)
        self.registers = Registers()
        self.asked: list[str] = []
        self._script = script

    def submit(self, operation: Operation, reply: Reply) -> None:
        """Answer at once."""
        self.asked.append(operation.request)
        answer = self._script(operation)
        if answer is not None:
            reply(answer)

    def start(self) -> None:
        """It is up always."""

    def crash(self) -> None:
        """It never does."""


def ask(*nodes: Scripted, kind: Kind = Kind.WRITE, for_s: float = 20.0) -> History:
    world, history = World(1), History()
    client = Client("c", world, {node.node: node for node in nodes}, history, ClientConfig(follows_leader=1.0))
    client.stop()  # one operation only
    client.submit(kind, "k")
    world.run(for_s)
    return history


def done(operation: Operation) -> Response:
    return Done(outcome=Outcome(value=operation.word))


def test_response_ends_the_operation() -> None:
    history = ask(Scripted("a", done))
    record = history.records[0]
    assert (record.ending, record.outcome) == (Ending.DONE, Outcome(value="c.1"))
    assert list(history.acknowledged()) == [record]


def test_rejection_by_every_node_is_a_definite_failure() -> None:
    assert ask(Scripted("a", lambda _: Rejected())).records[0].ending is Ending.FAILED


def test_no_response_is_an_unknown_outcome() -> None:
    assert ask(Scripted("a", lambda _: None)).records[0].ending is Ending.UNKNOWN


def test_rejection_after_a_timeout_stays_unknown() -> None:
    answers: list[Response | None] = [None]
    node = Scripted("a", lambda _: answers.pop(0) if answers else Rejected())
    assert ask(node).records[0].ending is Ending.UNKNOWN


def test_unknown_outcome_is_tried_again_under_the_same_request() -> None:
    answers: list[Response] = [Unknown(), Rejected()]
    node = Scripted("a", lambda operation: answers.pop(0) if answers else done(operation))
    assert ask(node).records[0].ending is Ending.DONE
    assert node.asked == ["c.1"] * 3


def test_client_follows_the_leader_that_a_node_names() -> None:
    leader = Scripted("b", done)
    ask(Scripted("a", lambda _: Rejected(), leader="b"), leader)
    assert leader.asked == ["c.1"]


def test_late_response_to_an_earlier_attempt_counts() -> None:
    kept: list[Reply] = []

    class Slow(Scripted):
        def submit(self, operation: Operation, reply: Reply) -> None:
            kept.append(reply)
            if len(kept) == 2:
                kept[0](done(operation))

    assert ask(Slow("a", done)).records[0].ending is Ending.DONE


def test_no_reachable_node_is_a_definite_failure() -> None:
    node = Scripted("a", done)
    node.is_up = False
    assert ask(node).records[0].ending is Ending.FAILED
