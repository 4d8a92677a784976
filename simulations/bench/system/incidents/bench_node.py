"""The node that a benchmark runs on, and the command-line options that configure it."""

import contextlib
import json
import shutil
import signal
from pathlib import Path

from tests.support.daemon import PORT_OFFSET, running_node
from tests.support.images import docker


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
    cluster = ""
    try:
        with running_node(*up_options, config=node_config(options, port_offset), port_offset=port_offset) as node:
            cluster = node.cluster
            copy_model_cache(options, node)
            yield node
    finally:
        remove_image_tags(cluster)


def node_config(options, port_offset):
    """Return a node's configuration file."""
    model = f"model = {json.dumps(str(options.model.resolve(strict=True)))}" if options.model else "enabled = false"
    lines = ["[ai]", model, *options.ai]
    if port_offset:
        # Clusters that start together would claim the same subnets of the default range, which ends at 10.63.
        lines += ["[network]", f'range = "10.{64 + port_offset}.0.0/16"']
    return "\n".join([*lines, ""])


def copy_model_cache(options, node):
    if options.model and options.model_cache:
        shutil.copytree(options.model_cache, node.data / "model-cache", dirs_exist_ok=True)


def remove_image_tags(cluster):
    """Remove the tags with which a cluster pinned its images. `cluster` is empty if it never started."""
    pinned = f"orca.invalid/{cluster}/*"
    if cluster and (tags := docker("images", "--format", "{{.Repository}}:{{.Tag}}", pinned).split()):
        docker("rmi", *tags)
