"""Who is taken for another node, and what is said when nobody is."""

import pytest

from orca.errors import NodeUnreachableError, OrcaError, UnauthorizedError
from orca.repl.known import Known
from orca.repl.moving import NEEDED, successor

LOCAL, FAR = "http://127.0.0.1:6880", "https://10.0.0.2:6880"


@pytest.mark.parametrize(
    ("api", "answer", "said"),
    [
        (LOCAL, Known(cluster="c", node="n1"), "n2 listens on its own computer only, and here n1 answers"),
        (LOCAL, NodeUnreachableError("nobody answers"), "n2 listens on its own computer only, and here nobody"),
        (FAR, Known(cluster="other", node="n2"), "n2: another cluster answers"),
        (FAR, UnauthorizedError("a token is needed"), f"n2 at {FAR}: a token is needed"),
    ],
)
def test_why_nobody_takes_over_is_said(api: str, answer: Known | OrcaError, said: str) -> None:
    def ask(_: str) -> Known:
        if isinstance(answer, OrcaError):
            raise answer
        return answer

    with pytest.raises(NodeUnreachableError, match=said) as raised:
        successor(Known(cluster="c", node="n1", apis={"n1": LOCAL, "n2": api}), ask)
    assert raised.value.hint == NEEDED


def test_the_first_that_answers_as_itself_takes_over_and_a_lone_node_has_no_successor() -> None:
    third = Known(cluster="c", node="n3")
    assert successor(Known(cluster="c", node="n1", apis={"n2": LOCAL, "n3": FAR}), lambda _: third) == (FAR, third)
    assert successor(Known(cluster="c", node="n1", apis={"n1": LOCAL}), lambda _: third) is None
