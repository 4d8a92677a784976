"""The node that a benchmark runs on, and the command-line options that configure it."""

import contextlib
import json
import shutil
import signal
from pathlib import Path

from simulations.bench.system.incidents.definition import SETS
from tests.support.daemon import PORT_OFFSET, running_node
from tests.support.images import docker


def add_shared_options(parser, sets=SETS):
    parser.add_argument("--set", choices=sets, default="development")
    add_node_options(parser)


def add_record_option(parser):
    parser.add_argument("--record", type=Path, metavar="DIR", help="write each result there, and skip those it has")


def add_node_options(parser):
    parser.add_argument("--model", type=Path, help="GGUF file of the on-node model (default: no model)")
    parser.add_argument("--model-cache", type=Path, metavar="DIR", help="start with a copy of this `model-cache`")
    parser.add_argument(
        "--ai", action="append", default=[], metavar="KEY=VALUE", help="another line for the node's [ai] table"
    )


@contextlib.contextmanager
def bench_node(options, *up_options, port_offset=PORT_OFFSET):
    """Run a node. Its containers, networks, volumes and image tags are removed afterwards, also on SIGTERM."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    model = f"model = {json.dumps(str(options.model.resolve(strict=True)))}" if options.model else "enabled = false"
    config = "\n".join(["[ai]", model, *options.ai, ""])
    cluster = ""
    try:
        with running_node(*up_options, config=config, port_offset=port_offset) as node:
            cluster = node.cluster
            if options.model and options.model_cache:
                shutil.copytree(options.model_cache, node.data / "model-cache", dirs_exist_ok=True)
            yield node
    finally:
        pinned = f"orca.invalid/{cluster}/*"
        if cluster and (tags := docker("images", "--format", "{{.Repository}}:{{.Tag}}", pinned).split()):
            docker("rmi", *tags)
