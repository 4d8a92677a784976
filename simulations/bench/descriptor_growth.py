"""Count a node's open descriptors over many deploys and removals: `python -m simulations.bench descriptors`.

Each cycle deploys a container service under a new name, sends it a request, reads its statistics and removes it.
"""

from functools import partial
from pathlib import Path
from typing import Final

from orca.model.ids import ServiceName
from orca.model.spec import ContainerImage, PortSpec, PullPolicy, ServiceSpec
from simulations.bench.docker_sandbox import COMMAND, IMAGE, PORT, EngineSocket, run_inside, until
from simulations.bench.node_process import NodeProcess, route_of, running_node
from simulations.bench.report import Measurement, print_progress, show

CYCLES: Final = 200
WINDOW: Final = 20
"""The lowest count of this many cycles leaves out the descriptors that are open only for a moment."""
GROWTH_GOAL: Final = 1.1


def _cycle(node: NodeProcess, name: str) -> int:
    source = ContainerImage(image=IMAGE, pull=PullPolicy.NEVER, command=COMMAND)
    node.deploy(ServiceSpec(name=ServiceName(name), source=source, ports=(PortSpec(port=PORT),), routes=route_of(name)))
    until(partial(node.fetch, name), f"{name} responds", pause_s=0.1)
    node.call("GET", f"/v1/stats?service=default/{name}")
    node.remove(name)
    return len(list(Path(f"/proc/{node.pid}/fd").iterdir()))


def measure(directory: Path, _engine: EngineSocket) -> list[Measurement]:
    """Compare the last cycles with the earliest ones after a warm-up."""
    counts = []
    with running_node(directory, docker_url=f"unix://{directory / 'd.sock'}") as node:
        for first in range(0, CYCLES, WINDOW):
            counts.append(min(_cycle(node, f"cycle{number}") for number in range(first, first + WINDOW)))
            print_progress(f"descriptors: {counts[-1]} after {first + WINDOW} cycles")
    return [
        Measurement(
            bench="descriptors",
            what=f"after {CYCLES} cycles",
            unit="open",
            result=counts[-1],
            limit=counts[1],
            limit_name=f"(after {2 * WINDOW})",
            goal=GROWTH_GOAL,
        )
    ]


def main() -> list[Measurement]:
    """Run the benchmark in a Docker sandbox."""
    return run_inside("simulations.bench.descriptor_growth", measure)


if __name__ == "__main__":
    show(main())
