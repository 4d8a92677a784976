"""Move a Postgres under light writes, and refresh its standby: `python -m simulations.bench volumes`.

Two hosts keep their data on disk. Plain rsync copies the same files between them in the same run: over SSH, which needs
OpenSSH's server and client, and through its own daemon without encryption. Each result is the median of three.
"""

import argparse
import re
import statistics
import subprocess
import threading
import time
from contextlib import contextmanager

import psutil

from simulations.bench.report import Measurement, print_progress, show
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.databases import deploy, deploy_apps, example_database
from tests.support.hosts.engines import old_docker
from tests.support.hosts.registry import PGDATA
from tests.support.hosts.volumes import view, wait_for_cleanup
from tests.support.hosts.writer import Writer

ROUNDS = 3
VOLUME, DATABASE = "storage/data", "storage/named"
SCALE_PER_GB = 65
PGBENCH = "while :; do pgbench -h named -U postgres -n -N -R 50 -T 3600 postgres; sleep 0.2; done"


def create_database(cluster, size_gb):
    first = cluster.live[0]
    database = example_database()
    services = {"named": {**database, "volumes": [f"data:{PGDATA}"], "environment": {"POSTGRES_PASSWORD": "secret"}}}
    with cluster.placing_on(first):
        deploy(first, services, volumes={"data": {}})
    (replica,) = cluster.ready_replicas(DATABASE)
    replica.sql("ALTER SYSTEM SET max_wal_size = '64MB'")
    replica.sql("SELECT pg_reload_conf()")
    fill = ("pgbench", "-U", "postgres", "-i", "-I", "dtGvp", "-s", str(round(size_gb * SCALE_PER_GB)), "postgres")
    subprocess.run(
        ["docker", "-H", first.docker_url, "exec", replica.container["Id"], *fill], check=True, capture_output=True
    )
    replica.sql("CHECKPOINT")
    with cluster.placing_on(cluster.live[1]):  # the target then has the image, as it would after its first move
        deploy(
            first,
            {
                "load": {
                    "image": "postgres:15",
                    "command": ["sh", "-c", PGBENCH],
                    "tmpfs": PGDATA,
                    "environment": {"PGPASSWORD": "secret"},
                }
            },
        )
    deploy_apps(first, ["named"])


def start_servers(hosts):
    """Run an SSH server and an rsync daemon on each host. They end with it."""
    hosts[0].run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "/etc/key").good()
    for host in hosts:
        for name in ("key", "key.pub"):
            host.path(f"/etc/{name}").write_bytes(hosts[0].path(f"/etc/{name}").read_bytes())
        host.path("/etc/key").chmod(0o600)
        host.path("/etc/shadow").write_text("root:*:1::::::\n")
        host.path("/etc/rsyncd.conf").write_text(f"reverse lookup = no\n[data]\npath = {data_path(host)}\nuid = 0\n")
        options = "-f /dev/null -h /etc/key -o AuthorizedKeysFile=/etc/key.pub -o StrictModes=no"
        host.run("sh", "-ec", f"mkdir /run/sshd; /usr/sbin/sshd {options}; rsync --daemon </dev/null").good()


def data_path(host):
    return host.directory / "docker/volumes/orca-storage-data/_data"


def plain_rsync_s(target, source_spec):
    """Copy the live files once, and flush them as Orca must."""
    subprocess.run(["sync"], check=True)
    began = time.monotonic()
    shell = () if "://" in source_spec else ("-e", "ssh -i /etc/key -o StrictHostKeyChecking=no")
    done = target.run("rsync", "-a", *shell, source_spec, "/srv/copy")
    assert done.code in {0, 24}, done  # Postgres may rename a log file meanwhile
    target.run("sync", "-f", "/srv/copy").good()
    took_s = time.monotonic() - began
    target.run("rm", "-r", "/srv/copy").good()
    return took_s


@contextmanager
def extra_memory_mb(hosts):
    """Yield a list that receives the largest growth of a daemon's resident memory."""
    daemons = [psutil.Process(host.process.pid).children()[0] for host in hosts]
    before, growth, done = [one.memory_info().rss for one in daemons], [0.0], threading.Event()

    def sample():
        while not done.wait(0.1):
            growth[0] = max(
                growth[0], *((one.memory_info().rss - rss) / 1e6 for one, rss in zip(daemons, before, strict=True))
            )

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield growth
    finally:
        done.set()
        thread.join()


def measure_move(cluster, source, target):
    """Return the seconds of each step and baseline."""
    address, log_start = source.address, len(target.log)
    times = {
        "rsync over SSH": plain_rsync_s(target, f"{address}:{data_path(source)}/"),
        "rsync daemon": plain_rsync_s(target, f"rsync://{address}/data/"),
    }
    subprocess.run(["sync"], check=True)
    with Writer(cluster, "named.localhost", DATABASE, cluster.live[:1], writes_per_s=20) as writer:
        writer.wait_for_writes()
        move = cluster.orca("volume", "move", VOLUME, "--to", target.name, "--json").json()["volume"]["move"]
        writer.check()
        times["downtime"] = writer.longest_gap_s()
    cluster.ready_replicas(DATABASE)[0].sql("TRUNCATE guests")
    wait_for_cleanup(cluster, VOLUME)
    times["pre-copy"] = (move["stopped_at_ms"] - move["started_at_ms"]) / 1000
    passes = re.findall(r"volume copy pass ended.* seconds=([\d.]+)", target.log[log_start:])
    times["first pass"] = float(passes[0]) if passes else times["pre-copy"]  # short passes are not logged
    print_progress(
        f"{move['total_bytes'] / 1e9:.2f} GB: " + ", ".join(f"{name} {one:.1f} s" for name, one in times.items())
    )
    return times


def measure_pauses_s(cluster):
    pauses = []
    for _ in range(2 + ROUNDS):  # the first two create the copies
        cluster.orca("volume", "standby", VOLUME, "--every", "1h")
        pauses.append(view(cluster, VOLUME)["standby"]["pause_ms"] / 1000)
    print_progress(f"standby pauses: {pauses}")
    return pauses[2:]


def main(size_gb):
    with running_cluster([old_docker()] * 2, has_registry=True, is_on_disk=True, has_workstation=False) as cluster:
        hosts = cluster.live
        print_progress(f"volumes: filling a database of {size_gb:g} GB ...")
        create_database(cluster, size_gb)
        start_servers(hosts)
        with extra_memory_mb(hosts) as memory:
            moves = [measure_move(cluster, hosts[turn % 2], hosts[1 - turn % 2]) for turn in range(ROUNDS)]
            pauses = measure_pauses_s(cluster)
    times = {name: statistics.median(one[name] for one in moves) for name in moves[0]}
    absolute = {"bench": "volumes", "is_goal_of_ratio": False}
    transfers = [
        Measurement(
            bench="volumes", what=what, unit="s", result=times[what], limit=times[peer], limit_name=peer, goal=2
        )
        for what in ("first pass", "pre-copy")
        for peer in ("rsync over SSH", "rsync daemon")
    ]
    show(
        [
            Measurement(what="move downtime", unit="s", result=times["downtime"], goal=10, **absolute),
            *transfers,
            Measurement(what="extra daemon memory", unit="MB", result=memory[0], goal=50, **absolute),
            Measurement(what="standby pause", unit="s", result=statistics.median(pauses), **absolute),
        ]
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--size-gb", type=float, default=2.0)
    main(parser.parse_args().size_gb)
