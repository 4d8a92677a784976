"""Measure `orca plan` of Compose files with 100 and 1,000 services: `python -m simulations.bench plan`.

The whole command is timed against a real node, first with nothing deployed and then with the same file deployed. The
deployed services have no replicas, so no container starts. Goal: ten times the services take at most ten times as long.
"""

import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

import yaml

from simulations.bench.docker_sandbox import IMAGE, ROOT, EngineSocket, run_inside
from simulations.bench.node_process import NodeProcess, running_node
from simulations.bench.report import Measurement, print_progress, show

SMALL, LARGE = 100, 1000
ROUNDS: Final = 3
NETWORKS: Final = 10


def compose_file(count: int, replicas: int) -> str:
    """Build a project whose services depend on each other as a binary tree."""
    services = {
        f"s{number}": {
            "image": IMAGE,
            "container_name": f"container-{number}",
            "restart": "always",
            "environment": {"NUMBER": str(number), "LEVEL": "${LEVEL:-info}"},
            "depends_on": [f"s{(number - 1) // 2}"] if number else [],
            "volumes": [f"v{number}:/data"],
            "networks": ["default", f"n{number % NETWORKS}"],
            "ports": [f"{10000 + number}:80"],
            "deploy": {"replicas": replicas},
        }
        for number in range(count)
    }
    volumes = dict.fromkeys(f"v{number}" for number in range(count))
    networks = dict.fromkeys(f"n{number}" for number in range(NETWORKS))
    return yaml.safe_dump({"name": "bench", "services": services, "volumes": volumes, "networks": networks})


def _run_s(node: NodeProcess, *words: str) -> float:
    environ = {**os.environ, "ORCA_NODE": f"http://127.0.0.1:{node.api}"}
    command = [sys.executable, "-m", "orca", *words]
    started = time.perf_counter()
    done = subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"orca {' '.join(words)} failed:\n{done.stderr[-2000:]}")
    return time.perf_counter() - started


def _plan_s(node: NodeProcess, file: Path) -> float:
    took_s = [_run_s(node, "plan", str(file)) for _ in range(ROUNDS)]
    print_progress(f"plan: {file.parent.name} services: {', '.join(f'{one:.2f}' for one in took_s)} s")
    return statistics.median(took_s)


def measure(directory: Path, _: EngineSocket) -> list[Measurement]:
    """Measure each size on a node of its own."""
    empty, deployed = {}, {}
    for count in (SMALL, LARGE):
        file = directory / str(count) / "compose.yaml"
        file.parent.mkdir()
        with running_node(file.parent, docker_url=f"unix://{directory / 'd.sock'}") as node:
            file.write_text(compose_file(count, replicas=1))
            empty[count] = _plan_s(node, file)
            file.write_text(compose_file(count, replicas=0))
            _run_s(node, "deploy", "--detach", str(file))
            deployed[count] = _plan_s(node, file)
    return [
        Measurement(
            bench="plan",
            what=f"{LARGE} services, {what}",
            unit="s",
            result=took_s[LARGE],
            limit=took_s[SMALL],
            limit_name=f"({SMALL} services)",
            goal=LARGE / SMALL,
        )
        for what, took_s in (("empty cluster", empty), ("already deployed", deployed))
    ]


def main() -> list[Measurement]:
    """Run the benchmark in a Docker sandbox."""
    return run_inside("simulations.bench.compose_plan_time", measure)


if __name__ == "__main__":
    show(main())
