"""Run many complete nodes in one process for the mesh benchmark, each with its own data directory and ports.

Usage: `python -m simulations.bench.mesh_peers_process FOLDER PEER COUNT`, with a multi-use token in ORCA_JOIN_TOKEN.
"""

import os
import sys
from functools import partial
from pathlib import Path

import trio

from node.agent.main import serve_node
from orca.config import GossipSection, NodeConfig
from orca.model.join_token import JoinOptions


async def run_peers(folder: Path, peer: str, count: int) -> None:
    """Join `count` nodes in sequence and run them until this process is killed."""
    join = JoinOptions(peers=(peer,), token=os.environ["ORCA_JOIN_TOKEN"])
    async with trio.open_nursery() as nursery:
        for number in range(count):
            config = NodeConfig(
                data_dir=str(folder / f"c{number}"),
                name=f"crowd{number:02}",
                listen="127.0.0.1",
                docker=False,
                api_port=0,
                http_host="127.0.0.1",
                http_port=0,
                https_port=0,
                mesh_port=0,
                gossip=GossipSection(host="127.0.0.1", port=0),
            )
            await nursery.start(partial(serve_node, config, join=join))
        print(count, flush=True)


if __name__ == "__main__":
    trio.run(run_peers, Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]))
