"""Partition a cluster in half, then heal it: `python -m simulations.bench partition`.

Six real nodes run on six loopback addresses. Traffic between the first three and the rest is blocked in both
directions, then restored (goal: converge within 60 s). The output of `orca nodes` on each side is printed before,
during and after: which nodes are considered alive, since when, and how old that information is.

Everything runs in a private network namespace, so the host's network is untouched. Needs `unshare`, `ip` and
`iptables`, but not root if the kernel allows user namespaces.
"""

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from simulations.bench.docker_sandbox import ROOT, until
from simulations.bench.node_process import NodeProcess, join_cluster, running_node
from simulations.bench.report import Measurement, print_progress, show

HALF: Final = 3
CUT_S: Final = 15.0
"""Long enough for every node to detect the partition, and for the displayed ages to grow."""
HEAL_GOAL_S: Final = 60.0
GOSSIP_PORT: Final = 7946
_INSIDE: Final = "--inside"
_SETTLE_S: Final = 90.0
_STATES: Final = ("alive", "failed")


def main() -> list[Measurement]:
    """Measure the time until each half marks the other failed, and until the cluster converges again."""
    namespace = ["unshare", "--net"] if os.geteuid() == 0 else ["unshare", "--user", "--map-root-user", "--net"]
    with tempfile.NamedTemporaryFile(prefix="orca-bench-", suffix=".json") as result:
        command = [*namespace, sys.executable, "-m", "simulations.bench.partition", _INSIDE, result.name]
        subprocess.run(command, cwd=ROOT, check=True)
        return msgspec.json.decode(Path(result.name).read_bytes(), type=list[Measurement])


def _inside(result: Path) -> None:
    """Run the benchmark inside the namespace and write the results to `result`."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with (
        tempfile.TemporaryDirectory(prefix="orca-bench-", ignore_cleanup_errors=True) as folder,
        _six_nodes(Path(folder)) as nodes,
    ):
        lines = _partition_and_heal(nodes)
    result.write_bytes(msgspec.json.encode(lines))


@contextlib.contextmanager
def _six_nodes(folder: Path) -> Iterator[list[NodeProcess]]:
    with contextlib.ExitStack() as stack:
        nodes: list[NodeProcess] = []
        for number in range(2 * HALF):
            place = folder / f"n{number + 1}"
            place.mkdir()
            options = ("--gossip", f"{_host(number)}:{GOSSIP_PORT}", "--name", place.name, "--no-docker")
            if number:
                join_cluster(place, nodes[0], *options)
            zone = "here" if number < HALF else "there"
            nodes.append(stack.enter_context(running_node(place, *options, "--label", f"zone={zone}")))
        yield nodes


def _host(number: int) -> str:
    return f"127.0.0.{number + 1}"


def _partition_and_heal(nodes: Sequence[NodeProcess]) -> list[Measurement]:
    here, there = nodes[:HALF], nodes[HALF:]
    _wait(nodes, (len(nodes), 0))
    _show("together", here, there)
    for one in range(HALF):
        for other in range(HALF, 2 * HALF):
            _cut(_host(one), _host(other))
            _cut(_host(other), _host(one))
    cut_at = time.monotonic()
    _wait(nodes, (HALF, HALF))
    lost_s = time.monotonic() - cut_at
    time.sleep(max(0.0, CUT_S - lost_s))
    _show(f"partitioned for {time.monotonic() - cut_at:.0f} s", here, there)
    subprocess.run(["iptables", "-F", "OUTPUT"], check=True)
    healed_at = time.monotonic()
    _wait(nodes, (len(nodes), 0))
    healed_s = time.monotonic() - healed_at
    _show(f"healed {healed_s:.1f} s ago", here, there)
    return [
        Measurement(bench="partition", what="partition to other half marked failed", unit="s", result=lost_s),
        Measurement(
            bench="partition", what="heal to convergence", unit="s", result=healed_s, goal=HEAL_GOAL_S,
            is_goal_of_ratio=False,
        ),
    ]  # fmt: skip


def _cut(sender: str, to: str) -> None:
    subprocess.run(["iptables", "-A", "OUTPUT", "-s", sender, "-d", to, "-j", "DROP"], check=True)


def _wait(nodes: Sequence[NodeProcess], expected: tuple[int, int]) -> None:
    """Wait until every node reports the expected (alive, failed) member counts."""

    def look() -> bool:
        return all(_count(node) == expected for node in nodes)

    until(look, f"every node sees {expected[0]} alive and {expected[1]} failed", timeout_s=_SETTLE_S, pause_s=0.1)


def _count(node: NodeProcess) -> tuple[int, int]:
    states = [one["state"] for one in node.call("GET", "/v1/nodes")["members"]]
    alive, failed = (states.count(state) for state in _STATES)
    return alive, failed


def _show(moment: str, here: Sequence[NodeProcess], there: Sequence[NodeProcess]) -> None:
    """Print the output of `orca nodes` on the first node of each half."""
    for side, half in (("here", here), ("there", there)):
        print_progress(f"\n{moment}, as the first node {side} sees it:")
        command = [sys.executable, "-m", "orca", "nodes", "--node", f"http://127.0.0.1:{half[0].api}"]
        environ = {**os.environ, "COLUMNS": "110"}
        done = subprocess.run(command, cwd=ROOT, env=environ, check=True, capture_output=True, text=True)
        print_progress(done.stdout.rstrip())


if __name__ == "__main__":
    if sys.argv[1:2] == [_INSIDE]:
        _inside(Path(sys.argv[2]))
    else:
        show(main())
