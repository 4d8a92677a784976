"""pgbench against a replicated Postgres: its rate, and whether a saturated database stays where it is.

The peer is the same replication configured by hand: three plain services on the same hosts and network, with the
primary on the same host.
"""

import itertools
import re
import statistics
import subprocess

from simulations.bench.report import Measurement, print_progress
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.postgres_client import deploy, on, remove
from tests.support.hosts.registry import PGDATA
from tests.support.hosts.replicated_postgres import LOGIN, Ledger

ROUNDS, SECONDS = 5, 8
SATURATING_CLIENTS = 80
OPTIONS = "-c wal_log_hints=on -c wal_keep_size=1GB"
STANDBY = f"pg_basebackup -h manual -D {PGDATA} -R -c fast && chmod 700 {PGDATA} && exec postgres {OPTIONS}"


def deploy_ledger(cluster):
    ledger = Ledger(cluster)
    ledger.deploy(**{"x-orca": {"postgres": {"standbys": 2}}})
    ledger.create_table()
    return ledger


def replicate_by_hand(cluster, ledger, host):
    """Return the names of the services."""
    server = {key: ledger.database[key] for key in ("image", "environment", "healthcheck")}
    deploy(cluster, "ledger", {"manual": on(host.name, {**server, "command": f"postgres {OPTIONS}"})})
    (container,) = host.container_ids("ledger/manual")
    allow = f"echo host replication all all scram-sha-256 >> {PGDATA}/pg_hba.conf"
    host.docker("exec", container, "sh", "-c", allow)
    psql = ("exec", container, "psql", "-U", "app", "-Atc")
    host.docker(*psql, "alter system set synchronous_standby_names = 'ANY 1 (*)'", "-c", "select pg_reload_conf()")
    standby = {**server, "user": "postgres", "environment": LOGIN, "command": ["sh", "-c", STANDBY]}
    standbys = {f"manual-{one.name}": on(one.name, standby) for one in cluster.others(host)}
    deploy(cluster, "ledger", standbys)
    states = "select sync_state from pg_stat_replication"
    wait_for(lambda: host.docker(*psql, states).split() == ["quorum"] * 2, "both standbys stream")
    return [f"ledger/{name}" for name in ("manual", *standbys)]


def compare(cluster, ledger):
    primary = ledger.settle()
    services, client = replicate_by_hand(cluster, ledger, primary), cluster.others(primary)[0]
    pgbench = ("exec", "-e", "PGCONNECT_TIMEOUT=30", *client.container_ids("ledger/client"), "pgbench", "-h")
    results = {"db": [], "manual": []}
    for server in results:
        client.docker(*pgbench, server, "-i", "-I", "dtGvp", "-s", "8")
    for _, server in itertools.product(range(ROUNDS), results):
        output = client.docker(*pgbench, server, "-n", "-c", "8", "-T", str(SECONDS))
        results[server].append(float(re.search(r"tps = ([\d.]+)", output)[1]))
    print_progress(f"pgbench: {results}")
    remove(cluster, *services)
    orca, by_hand = (1000 / statistics.median(rates) for rates in results.values())
    what = "pgbench, 1,000 transactions"
    return Measurement(
        bench="postgres", what=what, unit="s", result=orca, limit=by_hand, limit_name="by hand", goal=1 / 0.9
    )


def saturate(cluster, ledger, minutes):
    """Count the elections while pgbench keeps every core busy."""
    client, epoch = cluster.others(ledger.settle())[0], ledger.view()["epoch"]
    pgbench = ("exec", "-e", "PGCONNECT_TIMEOUT=60", *client.container_ids("ledger/client"), "pgbench")
    client.docker(*pgbench, "-i", "-I", "dtGvp", "-s", "8")
    options = ("-n", "-c", str(SATURATING_CLIENTS), "-j", "2", "-T", str(round(60 * minutes)))
    done = subprocess.run(client.inside("docker", *pgbench, *options), capture_output=True, text=True, check=False)
    print_progress(f"saturation: {done.stdout}{done.stderr[-500:]}")
    ledger.settle()
    ledger.check()
    what = f"failovers in {minutes:g} min of saturation"
    failovers = ledger.view()["epoch"] - epoch
    assert failovers or not done.returncode, "pgbench failed, although the primary stayed"
    return Measurement(bench="postgres", what=what, unit="", result=failovers, goal=0, is_goal_of_ratio=False)
