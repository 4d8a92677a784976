"""Measure write downtime after the leader is killed: `python -m simulations.bench.leader_failover`.

Three nodes run with default timing. The leader gets `kill -9`, and a write is immediately sent to a survivor and
retried with the same request id until it is acknowledged. Goal: at most 2 s at the 95th percentile.
"""

import contextlib
import os
import shutil
import signal
import tempfile
import time
from pathlib import Path
from typing import Any, Final

import msgspec

from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ServiceName
from orca.model.spec.service import ContainerImage, ServiceSpec
from simulations.bench.docker_sandbox import until
from simulations.bench.node_process import NodeProcess, free_port, join_cluster, running_node
from simulations.bench.report import Measurement, print_progress, show

NODES: Final = 3
KILLS: Final = 20
GOAL_S: Final = 2.0
_TRY_S: Final = 0.5
_SETTLE_S: Final = 60.0


class _ThreeNodes:
    """Three nodes that can be killed and restarted."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self._folder = folder
        self._stack = stack
        self._gossip = [free_port() for _ in range(NODES)]
        self._mesh = [free_port() for _ in range(NODES)]
        self._exit_stacks: list[contextlib.ExitStack] = [contextlib.ExitStack() for _ in range(NODES)]
        self.nodes: list[NodeProcess] = []
        for number in range(NODES):
            (folder / f"n{number}").mkdir()
            stack.callback(self._exit_stacks[number].close)
            self.nodes.append(self._start(number))

    def _start(self, number: int) -> NodeProcess:
        life = self._exit_stacks[number] = contextlib.ExitStack()
        self._stack.callback(life.close)
        folder = self._folder / f"n{number}"
        if number and len(self.nodes) == number:
            join_cluster(folder, self.nodes[0], "--name", f"n{number}")
        return life.enter_context(
            running_node(
                folder, "--gossip", f"127.0.0.1:{self._gossip[number]}", "--mesh", str(self._mesh[number]),
                "--name", f"n{number}", "--no-docker",
            )
        )  # fmt: skip

    def leader(self) -> int | None:
        """Return the leader's number once all three are voters and agree on it."""
        views: list[dict[str, Any]] = []
        for node in self.nodes:
            with contextlib.suppress(OSError, RuntimeError):
                views.append(node.call("GET", "/v1/quorum"))
        leaders = {view["leader"] for view in views}
        if len(views) < NODES or len(leaders) != 1 or None in leaders:
            return None
        voters = sum(one["role"] in {"leader", "voter"} for one in views[0]["members"])
        own = [view["observation"]["observer"] for view in views]
        is_even = len({view["applied_index"] for view in views}) == 1
        return own.index(leaders.pop()) if voters == NODES and is_even else None

    def wait_leader(self) -> int:
        """Wait for a stable leader and return its number."""

        def look() -> tuple[int] | None:
            leader = self.leader()
            return None if leader is None else (leader,)

        return until(look, "three voters agree on the leader and the applied index", timeout_s=_SETTLE_S, pause_s=0.1)[
            0
        ]

    def fail_over(self, number: int) -> float:
        """Kill the leader and return the seconds until the next acknowledged write."""
        leader = self.wait_leader()
        survivor = self.nodes[(leader + 1) % NODES]
        spec = ServiceSpec(name=ServiceName("kept"), source=ContainerImage(image=f"word:{number}"), replicas=0)
        body = msgspec.to_builtins(DeployRequest(specs=(spec,)))
        body["request_id"] = f"failover-{number}"
        os.kill(self.nodes[leader].pid, signal.SIGKILL)
        killed_at = time.monotonic()
        content = msgspec.json.encode(body)
        until(lambda: _try(survivor, content), "a write succeeds after the kill", timeout_s=_SETTLE_S, pause_s=0.005)
        took_s = time.monotonic() - killed_at
        self._exit_stacks[leader].close()
        self.nodes[leader] = self._start(leader)
        return took_s


def _try(node: NodeProcess, content: bytes) -> bool:
    try:
        node.fresh(_TRY_S).call("POST", "/v1/deploys", content)
    except (OSError, RuntimeError):
        return False
    return True


def main() -> list[Measurement]:
    """Measure the median and the 95th percentile."""
    folder = Path(tempfile.mkdtemp(prefix="orca-bench-"))
    times = []
    try:
        with contextlib.ExitStack() as stack:
            group = _ThreeNodes(folder, stack)
            for number in range(KILLS):
                times.append(group.fail_over(number))
                print_progress(f"  kill {number + 1} of {KILLS}: {times[-1]:.2f} s")
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    times.sort()
    return [
        Measurement(
            bench="failover", what="leader killed to next write, median", unit="s", result=times[len(times) // 2]
        ),
        Measurement(
            bench="failover",
            what="leader killed to next write, p95",
            unit="s",
            result=times[-1 - len(times) // 20],
            goal=GOAL_S,
            is_goal_of_ratio=False,
        ),
    ]


if __name__ == "__main__":
    show(main())
