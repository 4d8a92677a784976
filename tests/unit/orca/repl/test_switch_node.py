"""Failover of the shell to another node, and the message when none is available."""

import pytest

from orca.errors import NodeUnreachableError, OrcaError, UnauthorizedError
from orca.repl.cluster_cache import ClusterCache
from orca.repl.switch_node import REMOTE_ACCESS_HINT, find_replacement

LOCAL, FAR = "http://127.0.0.1:6880", "https://10.0.0.2:6880"


@pytest.mark.parametrize(
    ("api", "answer", "said"),
    [
        (LOCAL, ClusterCache(cluster="c", node="n1"), "n2 listens only on loopback; on this host, n1 responds"),
        (LOCAL, NodeUnreachableError("nobody answers"), "n2 listens only on loopback; on this host, nobody"),
        (FAR, ClusterCache(cluster="other", node="n2"), "n2: another cluster responds"),
        (FAR, UnauthorizedError("a token is needed"), f"n2 at {FAR}: a token is needed"),
    ],
)
def test_failed_failover_reports_why(api: str, answer: ClusterCache | OrcaError, said: str) -> None:
    def ask(_: str) -> ClusterCache:
        if isinstance(answer, OrcaError):
            raise answer
        return answer

    with pytest.raises(NodeUnreachableError, match=said) as raised:
        find_replacement(ClusterCache(cluster="c", node="n1", apis={"n1": LOCAL, "n2": api}), ask)
    assert raised.value.hint == REMOTE_ACCESS_HINT


def test_first_node_with_the_expected_identity_takes_over() -> None:
    third = ClusterCache(cluster="c", node="n3")
    assert find_replacement(ClusterCache(cluster="c", node="n1", apis={"n2": LOCAL, "n3": FAR}), lambda _: third) == (
        FAR,
        third,
    )
    assert find_replacement(ClusterCache(cluster="c", node="n1", apis={"n1": LOCAL}), lambda _: third) is None
