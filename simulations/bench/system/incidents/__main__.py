"""Run the incidents and print the scores. The exit code is 1 if an incident could not be caused."""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor, as_completed

from simulations.bench.system.incidents import report
from simulations.bench.system.incidents.bench_node import add_node_options, add_record_option, bench_node
from simulations.bench.system.incidents.catalog.incidents import IMAGES, INCIDENTS
from simulations.bench.system.incidents.images import load_images
from simulations.bench.system.incidents.project import Project
from simulations.bench.system.incidents.recordings import load_recordings, save_recording
from simulations.bench.system.incidents.runner import run_incident
from tests.support.loopback_registry import running_registries


def main():
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.system.incidents", description=__doc__)
    add_node_options(parser)
    parser.add_argument("--only", nargs="+", default=[], metavar="NAME", help="run only these incidents")
    parser.add_argument("--batch", type=int, default=8, help="incidents that run at the same time (default: 8)")
    parser.add_argument("--port-offset", type=int, default=0, metavar="N", help="to run beside other nodes")
    add_record_option(parser)
    options = parser.parse_args()
    if unknown := set(options.only) - {incident.name for incident in INCIDENTS}:
        parser.error(f"unknown incidents: {' '.join(sorted(unknown))}")
    incidents = [incident for incident in INCIDENTS if not options.only or incident.name in options.only]

    load_images(IMAGES)
    began = time.monotonic()
    recordings = load_recordings(options.record, [incident.name for incident in incidents])
    recordings |= run_all([incident for incident in incidents if incident.name not in recordings], options)
    print(f"\n{options.model.name if options.model else 'no model'}, {time.monotonic() - began:.0f} s")
    print(report.totals(incidents, recordings))
    return int(len(recordings) < len(incidents))


def run_all(incidents, options):
    """Print each result as it arrives, and return the recordings by incident name."""
    recordings = {}
    # The node stops first, so that an interrupt also ends the running and queued incidents.
    with (
        ThreadPoolExecutor(options.batch) as pool,
        running_registries() as registries,
        bench_node(options, port_offset=options.port_offset) as node,
    ):
        futures = {
            pool.submit(run_incident, Project(node, one.project, registries.open), one): one for one in incidents
        }
        for future in as_completed(futures):
            incident = futures[future]
            if error := future.exception():
                print(f"{incident.name:<28}ERROR: {error!r}", flush=True)
                continue
            recordings[incident.name] = recording = future.result()
            save_recording(options.record, incident.name, recording)
            print(report.describe(incident, recording), flush=True)
    return recordings


if __name__ == "__main__":
    sys.exit(main())
