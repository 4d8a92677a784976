"""Measure how long a new node takes to appear on every node: `python -m simulations.bench join`.

Timed from the start of `orca join PEER` until every node, including the new one, lists it as alive. All nodes are local
processes. Goals: 2 s for the third node and 3 s for the sixteenth. The baseline is startup alone (`orca up` on an empty
directory until the API responds), which accounts for most of a join.
"""

import contextlib
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from simulations.bench.docker_sandbox import ROOT, until
from simulations.bench.node_process import NodeProcess, free_port, join_cluster, running_node
from simulations.bench.report import Measurement, print_progress, show

GOALS_S: Final = {3: 2.0, 16: 3.0}
ROUNDS: Final = 3
_SETTLE_S: Final = 90.0


@contextlib.contextmanager
def _cluster(folder: Path, size: int) -> Iterator[list[NodeProcess]]:
    """Run `size` nodes that all list each other."""
    with contextlib.ExitStack() as stack:
        nodes: list[NodeProcess] = []
        for number in range(size):
            place = folder / f"n{number}"
            place.mkdir()
            options = ("--name", place.name, "--no-docker", "--listen", "127.0.0.1")
            if nodes:
                join_cluster(place, nodes[0], *options)
            nodes.append(stack.enter_context(running_node(place, *options)))
        what = f"{size} nodes list each other"
        until(lambda: all(count_alive(node) == size for node in nodes), what, timeout_s=_SETTLE_S)
        yield nodes


def count_alive(node: NodeProcess) -> int:
    """Return how many members `node` considers alive."""
    members: list[Any] = node.call("GET", "/v1/nodes")["members"]
    return sum(one["state"] == "alive" for one in members)


def _join(folder: Path, nodes: Sequence[NodeProcess]) -> float:
    """Time one node's join until all nodes list it, then remove it."""
    made = nodes[0].call("POST", "/v1/tokens")
    api, http = free_port(), free_port()
    command = [
        sys.executable, "-m", "orca", "join", made["peer"], "--data-dir", str(folder / "late"), "--name", folder.name,
        "--api", f"127.0.0.1:{api}", "--http", f"127.0.0.1:{http}", "--gossip", "127.0.0.1:0", "--mesh", "0",
        "--listen", "127.0.0.1", "--no-docker",
    ]  # fmt: skip
    before = count_alive(nodes[0])
    with (folder / "log").open("wb") as log:
        began = time.monotonic()
        process = subprocess.Popen(
            command, cwd=ROOT, stdout=log, stderr=log, env={**os.environ, "ORCA_JOIN_TOKEN": made["token"]}
        )
        late = NodeProcess(process.pid, api, http)
        try:
            until(lambda: _lists(late, before + 1), "the new node lists all members", timeout_s=_SETTLE_S, pause_s=0.02)
            for node in nodes:
                until(
                    lambda node=node: count_alive(node) == before + 1,  # type: ignore[misc] # bind now
                    "all nodes list the new node",
                    timeout_s=_SETTLE_S,
                    pause_s=0.02,
                )
            took_s = time.monotonic() - began
            late.fresh(60.0).call("POST", "/v1/leave", b'{"force":true}')
        finally:
            process.kill()
            process.wait()
    until(lambda: all(count_alive(node) == before for node in nodes), "the new node has left", timeout_s=_SETTLE_S)
    return took_s


def _lists(node: NodeProcess, count: int) -> bool:
    with contextlib.suppress(OSError):
        return count_alive(node.fresh(2.0)) == count
    return False


def _start_alone(folder: Path) -> float:
    began = time.monotonic()
    with running_node(folder, "--no-docker", "--listen", "127.0.0.1"):
        return time.monotonic() - began


def main() -> list[Measurement]:
    """Measure each cluster size."""
    lines = []
    for size, goal_s in GOALS_S.items():
        print_progress(f"join: creating a cluster of {size - 1} nodes")
        with tempfile.TemporaryDirectory(prefix="orca-bench-", ignore_cleanup_errors=True) as made:
            folder = Path(made)
            joins, starts = [], []
            with _cluster(folder, size - 1) as nodes:
                for number in range(ROUNDS):
                    for kind in ("join", "alone"):
                        (folder / f"{kind}{number}").mkdir()
                    joins.append(_join(folder / f"join{number}", nodes))
                    starts.append(_start_alone(folder / f"alone{number}"))
        lines.append(
            Measurement(
                bench="join", what=f"node {size} joins and is listed by all", unit="s", result=statistics.median(joins),
                limit=statistics.median(starts), limit_name="startup alone", goal=goal_s, is_goal_of_ratio=False,
            )
        )  # fmt: skip
    return lines


if __name__ == "__main__":
    show(main())
