"""pgbench against a plain Postgres while its WAL is archived, and before and after that. restic shares the host."""

import argparse
import re
import statistics
import time

from node.app_data.backups.repository.wal_driver import ROUND_S
from simulations.bench.report import Measurement, print_progress, show
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.postgres_client import deploy
from tests.support.hosts.registry import PGDATA

DATABASE = {"image": "postgres:15", "environment": {"POSTGRES_PASSWORD": "secret"}, "volumes": [f"data:{PGDATA}"]}


def compare(cluster, seconds):
    (host,) = cluster.hosts
    deploy(cluster, "bench", {"db": DATABASE}, volumes={"data": {}})
    inside = ("exec", *host.container_ids("bench/db"))
    wait_for(lambda: host.run("docker", *inside, "pg_isready", "-h", "127.0.0.1").code == 0, "Postgres is up")
    host.docker(*inside, "pgbench", "-U", "postgres", "-i", "-I", "dtGvp", "-s", "8", "postgres")
    cluster.create_recovery_key()
    host.path("/srv/restic").mkdir()

    def rate(total_s):
        """Each part begins after a checkpoint, as the one after the backup does."""
        host.docker(*inside, "psql", "-U", "postgres", "-c", "checkpoint")
        command = ("pgbench", "-U", "postgres", "-n", "-c", "8", "-T", str(max(1, round(total_s / 3))), "postgres")
        return statistics.mean(float(re.search(r"tps = ([\d.]+)", host.docker(*inside, *command))[1]) for _ in range(3))

    before = rate(seconds / 3)
    cluster.orca("backup", "repository", "/srv/restic", "--every", "0", "--verify-every", "0")
    cluster.orca("backup", "now")
    archived = rate(seconds)
    (period,) = host.json("backup", "ls")["periods"]
    lag_s = time.time() - period["until_ms"] / 1000
    cluster.orca("backup", "repository", "off")
    after = rate(seconds / 3)
    print_progress(f"transactions a second: {before:.0f} before, {archived:.0f} archived, {after:.0f} after")
    times = {"result": 1000 / archived, "limit": 2000 / (before + after), "limit_name": "without"}
    return [
        Measurement(bench="wal", what="pgbench, 1,000 transactions", unit="s", goal=1 / 0.9, **times),
        Measurement(bench="wal", what="age of the archive", unit="s", result=lag_s, goal=120, is_goal_of_ratio=False),
    ]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2 * ROUND_S, help="time with archiving (default: two rounds)")
    seconds = parser.parse_args().seconds
    with running_cluster([current_docker()], has_registry=True, is_on_disk=True, has_workstation=False) as cluster:
        results = compare(cluster, seconds)
    show(results)


if __name__ == "__main__":
    main()
