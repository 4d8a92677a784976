"""Run the nights and record them. The exit code is 1 if a night could not be run."""

import argparse
import queue
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed

from simulations.bench.system.incidents.bench_node import add_node_options, add_record_option
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.nights import apps, single_node, three_nodes
from simulations.bench.system.incidents.nights.nodes import NODES_MAX, running_nodes
from simulations.bench.system.incidents.nights.runner import run_night
from simulations.bench.system.incidents.recordings import load_recordings, save_recording

NIGHTS = (*single_node.NIGHTS, *three_nodes.NIGHTS)


def main():
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.system.incidents.nights", description=__doc__)
    add_record_option(parser)
    names = [night.name for night in NIGHTS]
    parser.add_argument("--only", nargs="+", default=names, choices=names, metavar="NAME", help="run only these nights")
    parser.add_argument("--batch", type=int, default=4, help="nights that run at the same time (default: 4)")
    offsets = f"the first port offset; each night of a batch takes {NODES_MAX} (default: 32)"
    parser.add_argument("--port-offset", type=int, default=32, metavar="N", help=offsets)
    add_node_options(parser)
    options = parser.parse_args()
    if not options.record:
        parser.error("--record is required, because the recordings are the only result")

    signal.signal(signal.SIGTERM, signal.default_int_handler)
    load_images(apps.IMAGES)
    began = time.monotonic()
    recorded = load_recordings(options.record, options.only)
    run_all([night for night in NIGHTS if night.name in options.only and night.name not in recorded], options)

    count = len(load_recordings(options.record, options.only))
    print(f"\n{count} of {len(set(options.only))} nights are recorded, {time.monotonic() - began:.0f} s")
    return int(count < len(set(options.only)))


def run_all(nights, options):
    """Save each recording as it arrives."""
    interrupted = threading.Event()
    free_offsets = queue.SimpleQueue()
    for slot in range(options.batch):
        free_offsets.put(options.port_offset + slot * NODES_MAX)

    def run(night):
        port_offset = free_offsets.get()
        try:
            with running_nodes(night.nodes, options, port_offset) as nodes:
                return run_night(night, nodes, interrupted)
        finally:
            free_offsets.put(port_offset)

    pool = ThreadPoolExecutor(options.batch)
    try:
        futures = {pool.submit(run, night): night for night in nights}
        for future in as_completed(futures):
            name = futures[future].name
            if error := future.exception():
                print(f"{name}  ERROR: {error!r}", flush=True)
                continue
            recording = future.result()
            save_recording(options.record, name, recording)
            print(f"{name}  recorded, {len(recording['contradictions'])} contradictions of its truth", flush=True)
    finally:
        # After an interrupt, the running nights still remove their nodes and containers.
        interrupted.set()
        pool.shutdown(cancel_futures=True)


if __name__ == "__main__":
    sys.exit(main())
