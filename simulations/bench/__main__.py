"""All benches, or those named, in one table: `python -m simulations.bench [NAME...]`."""

import argparse
import sys
from collections.abc import Callable
from typing import Final

from simulations.bench import (
    causes,
    cli,
    consensus,
    deploy,
    failover,
    figures,
    gossip,
    heal,
    idle,
    join,
    mesh,
    metrics,
    model,
    notices,
    partition,
    proxy,
    schedule,
    shell,
    smuggling,
    swarm,
    wasm,
)
from simulations.bench.report import Line, say, show

BENCHES: Final[dict[str, Callable[[], list[Line]]]] = {
    "causes": causes.main,
    "deploy": deploy.main,
    "failover": failover.main,
    "figures": figures.main,
    "heal": heal.main,
    "idle": idle.main,
    "cli": cli.main,
    "consensus": consensus.main,
    "mesh": mesh.main,
    "join": join.main,
    "metrics": metrics.main,
    "model": model.main,
    "notices": notices.main,
    "gossip": gossip.main,
    "partition": partition.main,
    "proxy": proxy.main,
    "schedule": schedule.main,
    "shell": shell.main,
    "smuggling": smuggling.main,
    "swarm": swarm.main,
    "wasm": wasm.measure,
}


PARTS: Final = {"join"}
"""Belong to another one, and may be run alone."""


def main() -> int:
    """Run them one after the other; 2 for a name that is none."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(BENCHES))
    parser.add_argument("--only", action="append", choices=tuple(swarm.PARTS), default=[], help="a part of swarm")
    given = parser.parse_args()
    names = given.names or (["swarm"] if given.only else [name for name in BENCHES if name not in PARTS])
    unknown = [name for name in names if name not in BENCHES]
    if unknown:
        say(f"no bench is called {', '.join(unknown)}; there are {', '.join(BENCHES)}")
        return 2
    lines: list[Line] = []
    for name in names:
        say(f"{name} ...")
        lines += swarm.main(given.only) if name == "swarm" else BENCHES[name]()
    show(lines)
    return 0


if __name__ == "__main__":
    sys.exit(main())
