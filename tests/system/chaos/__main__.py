"""Run the random system test by hand. Needs root."""

import argparse
import contextlib
import functools
import itertools
import secrets
import signal
import sys
import time
import traceback

from tests.support import failure_logs
from tests.system.chaos.run import Run, chaos_cluster, episodes_for, has_failover, has_replication, has_updates
from tests.system.chaos.schedule import RESTORES, UPDATES
from tests.system.chaos.workload import PRESS, REPLICATED

say = functools.partial(print, flush=True)


def parse_arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.system.chaos", description=__doc__)
    parser.add_argument("--seed", type=int, help="run only this seed (default: fresh seeds, each on new hosts)")
    parser.add_argument("--episodes", type=int, default=26, help="episodes per seed (default: 26)")
    parser.add_argument("--minutes", type=float, help="start no episode after this time (default: run one seed)")
    parser.add_argument("--commit", default="", help="install this commit instead of the working tree")
    aims = parser.add_mutually_exclusive_group()
    for option, subject, description in (
        ("--postgres", REPLICATED, "the replicated database"),
        ("--failover", PRESS, "the project that fails over"),
        ("--restores", RESTORES, "its restores and previews"),
        ("--updates", UPDATES, "its rehearsed deploys"),
    ):
        text = f"aim every episode at {description}"
        aims.add_argument(option, dest="only", action="store_const", const=subject, default="", help=text)
    aims.add_argument("--busy", action="store_true", help="write heavily for --minutes, with no fault and no takeover")
    parser.add_argument("--slow-disks", action="store_true", help="with --busy: let each disk write only 5 MiB/s")
    parser.add_argument("--list", action="store_true", help="print the episodes of --seed and run nothing")
    arguments = parser.parse_args()
    if arguments.busy and not arguments.minutes:
        parser.error("--busy needs --minutes")
    if arguments.slow_disks and not arguments.busy:
        parser.error("--slow-disks needs --busy")
    if arguments.list and arguments.seed is None:
        parser.error("--list needs --seed")
    if arguments.only == REPLICATED and not has_replication(arguments.commit):
        parser.error(f"--postgres needs a commit that replicates Postgres, which {arguments.commit} does not")
    if arguments.only == PRESS and not has_failover(arguments.commit):
        parser.error(f"--failover needs a commit whose volumes fail over, which those of {arguments.commit} do not")
    if arguments.only == UPDATES and not has_updates(arguments.commit):
        parser.error(f"--updates needs a commit that rehearses deploys, which {arguments.commit} does not")
    return arguments


def passes(seed, arguments, ends_at):
    say(f"seed {seed}")
    with (
        # The history of heavy writes would not fit in memory.
        chaos_cluster(arguments.commit, is_on_disk=arguments.busy) as cluster,
        Run(cluster, seed, arguments.commit, echo=say, only=arguments.only) as run,
    ):
        try:
            run.start()
            if arguments.busy:
                with run.on_slow_disks() if arguments.slow_disks else contextlib.nullcontext():
                    run.stay_busy(time.monotonic() + 60 * arguments.minutes)
            while run.played < arguments.episodes and time.monotonic() < ends_at:
                run.play_episode()
        except Exception:  # noqa: BLE001 - the hosts' logs are gone once the block ends
            failure = traceback.format_exc()
            try:
                say(f"The hosts' logs are in {failure_logs.save(cluster.logs(), f'chaos-{seed}')}")
                say(cluster.diagnostics())
                say(cluster.container_diagnostics())
            finally:
                say(f"{failure}FAILED {run.summary()}")
            return False
        say(f"passed {run.summary()}")
        return True


def main():
    arguments = parse_arguments()
    if arguments.list:
        planned = episodes_for(arguments.seed, arguments.commit, arguments.only)
        for episode in itertools.islice(planned, arguments.episodes):
            say(f"{'; '.join(map(str, episode.steps))}; hold {episode.hold_s} s")
        return 0
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the hosts are removed
    ends_at = time.monotonic() + 60 * (arguments.minutes or float("inf"))
    while passes(secrets.randbelow(10**6) if arguments.seed is None else arguments.seed, arguments, ends_at):
        if arguments.seed is not None or not arguments.minutes or time.monotonic() > ends_at:
            return 0
    return 1


sys.exit(main())
