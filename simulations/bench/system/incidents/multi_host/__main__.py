"""Run the incidents on three hosts and print the scores. The exit code is 1 if one could not be caused."""

import argparse
import json
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from pathlib import Path

from simulations.bench.system.incidents.bench_node import add_node_options
from simulations.bench.system.incidents.multi_host import report, runner
from simulations.bench.system.incidents.multi_host.apps import IMAGES
from simulations.bench.system.incidents.multi_host.bench_cluster import bench_cluster
from simulations.bench.system.incidents.multi_host.incidents import INCIDENTS
from simulations.bench.system.incidents.multi_host.site import Site
from tests.support.hosts.webhook import webhook_channel


class SharedPoll:
    """Reads the alerts once for all concurrent incidents, so that the benchmark does not overload the node."""

    def __init__(self):
        self._lock, self._alerts, self._expires_at = threading.Lock(), [], 0.0

    def __call__(self, site):
        with self._lock:
            if time.monotonic() >= self._expires_at:
                self._alerts = site.alerts()
                self._expires_at = time.monotonic() + runner.POLL_INTERVAL_S
            return self._alerts


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    add_node_options(parser)
    parser.add_argument("--only", nargs="+", default=[], metavar="NAME", help="run only these incidents")
    parser.add_argument("--record", type=Path, metavar="DIR", help="write one JSON file for each incident")
    parser.add_argument("--no-scores", action="store_true", help="only check that the faults take effect")
    options = parser.parse_args()
    if unknown := set(options.only) - {incident.name for incident in INCIDENTS}:
        parser.error(f"unknown incidents: {' '.join(sorted(unknown))}")
    incidents = [incident for incident in INCIDENTS if not options.only or incident.name in options.only]
    if options.record:
        options.record.mkdir(parents=True, exist_ok=True)
    began = time.monotonic()
    recordings = run_all(incidents, options)
    print(f"\n{options.model.name if options.model else 'no model'}, {time.monotonic() - began:.0f} s")
    if not options.no_scores:
        print(report.totals(incidents, recordings))
    return int(len(recordings) < len(incidents))


def run_all(incidents, options):
    """Print each result as it arrives, and return the recordings of the incidents that took effect, by name."""
    rounds = [[one for one in incidents if not one.is_host_fault], *([one] for one in incidents if one.is_host_fault)]
    recordings = {}
    # The hosts stop first, so that an interrupt also ends the running incidents.
    with (
        ThreadPoolExecutor(len(incidents)) as pool,
        bench_cluster(options, IMAGES) as cluster,
        webhook_channel(cluster) as messages,
    ):
        for incident, future in (one for ones in rounds if ones for one in run_round(pool, cluster, messages, ones)):
            if error := future.exception():
                print(f"{incident.name:<28}ERROR: {error!r}", flush=True)
                continue
            recording = future.result()
            if options.record:
                (options.record / f"{incident.name}.json").write_text(json.dumps(recording, indent=1))
            if recording["unproven"]:
                print(f"{incident.name:<28}ERROR: {'; '.join(recording['unproven'])}", flush=True)
                continue
            recordings[incident.name] = recording
            print(incident.name if options.no_scores else report.describe(incident, recording), flush=True)
    return recordings


def run_round(pool, cluster, messages, incidents):
    """Run incidents at the same time, and yield each with its finished future."""
    cluster.wait_for_members()
    sites, poll = {one.name: Site(cluster, one.observer) for one in incidents}, SharedPoll()
    prepared = {one.name: pool.submit(runner.prepare, sites[one.name], one) for one in incidents}
    wait(prepared.values())
    runner.close_alerts(sites[incidents[0].name])

    def run(incident):
        prepared[incident.name].result()
        return runner.cause(sites[incident.name], incident, messages, poll)

    futures = {pool.submit(run, one): one for one in incidents}
    for future in as_completed(futures):
        yield futures[future], future
    cluster.wait_for_members()
    for incident in incidents:
        runner.remove(sites[incident.name], incident)


if __name__ == "__main__":
    sys.exit(main())
