"""Observe the projects that fail over, and break their hosts and pools."""

import contextlib
import json
import os
import sys
import threading
import time
from pathlib import Path

from node.app_data.pool import content_digest
from orca.model.failover.reports import SnapshotId
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.slowness import processes_of
from tests.support.waiting import pause

SETTING = "x-orca: { failover: true }"
PROBE_INTERVAL_S = 1
MESH_PORT = "6881"
FILL = """
for step in 256M 16M 1M; do
    while fallocate --offset "$(stat -c %s "$0" || echo 0)" --length $step "$0"; do :; done
done
"""


def set_failover(site, line=SETTING):
    """Make `line` the only top-level `x-orca` of the site's Compose file. An empty one removes the setting."""
    path = site.host.path(f"{site.name}/compose.yaml")
    others = [one for one in path.read_text().splitlines() if not one.startswith("x-orca:")]
    path.write_text("\n".join([*filter(None, [line]), *others, ""]))


def failover_view(site, observer=None):
    """Return the state of the site's volumes as `observer`, by default any node, reports it. Empty without failover."""
    views = (observer or site.cluster.live[0]).get("/v1/services").get("failover", ())
    return next((one for one in views if one["project"] == site.name), {})


def _is_current(standby):
    return standby["is_following"] and standby["is_synchronous"] and not standby["problem"]


def protected_owner(site):
    """Return the owner if every node says that it has all volumes and that the other hosts follow it."""
    views = [failover_view(site, host) for host in site.cluster.live]
    wanted = min(2, len(site.cluster.hosts) - 1)
    for view in views:
        standbys = [one for one in view.get("standbys", ()) if _is_current(one)]
        is_settled = len(standbys) == wanted and not any(view[key] for key in ("pending", "excluded", "change"))
        if not is_settled or (view["state"], view["epoch"]) != ("protected", views[0]["epoch"]):
            return None
    return next(host for host in site.cluster.hosts if host.name == views[0]["owner_name"])


def wait_for_protection(site):
    """Return the owner, once it has its standbys."""
    try:
        return wait_for(lambda: protected_owner(site), f"{site.name} has its standbys")
    except AssertionError as error:
        error.add_note(str(failover_view(site)))
        raise


def make_owner(site, host):
    """Switch the project over to `host`, unless that owns it already."""
    if wait_for_protection(site) is not host:
        site.cluster.orca("switchover", f"{site.name}/", "--to", host.name)
        assert wait_for_protection(site) is host


def digests_of_one_snapshot(site):
    """Return each host's digest of a snapshot that all have, or None if it was deleted before it could be read."""
    hosts = site.cluster.hosts
    copies = {host: f"{host.pool_file.with_name('mnt')}/{site.name}-*" for host in hosts}
    records = [host.run("sh", "-c", f"cat {copy}/copy.json") for host, copy in copies.items()]
    if any(record.code for record in records):
        return None
    common = set.intersection(*(set(map(tuple, json.loads(record.out).get("snapshots", ()))) for record in records))
    if not common:
        return None
    newest = SnapshotId(*max(common))
    kept = {host: str(host.pool_file.with_name("mnt") / "compared") for host in hosts}
    try:
        for host, copy in copies.items():
            if host.run("sh", "-c", f"btrfs subvolume snapshot -r {copy}/snapshots/{newest.name} {kept[host]}").code:
                return None
        digest = (sys.executable, "-I", "-S", content_digest.__file__)
        return {host.name: host.run(*digest, kept[host]).good().out for host in hosts}
    finally:
        for host in hosts:
            host.run("btrfs", "subvolume", "delete", "--commit-after", kept[host])


def pool_usage(host):
    """Return the bytes in use in the host's pool, and those written to it so far."""
    root = str(host.pool_file.with_name("mnt"))
    device, used = host.run("findmnt", "-bn", "-o", "SOURCE,USED", root).good().out.split()
    return int(used), 512 * int(Path("/sys/block", Path(device).name, "stat").read_text().split()[6])


def wait_for_alert(cluster, host, words):
    """Wait for a failover alert that says `words` about `host`. It may have been resolved already."""

    def is_raised():
        alerts = cluster.others(host)[0].get("/v1/alerts").get("alerts", ())
        texts = [str(one) for one in alerts if one["rule"].startswith("failover-")]
        return any(words in text and host.name in text for text in texts)

    wait_for(is_raised, f"an alert says {words!r} about {host.name}")


def start_write(site, host):
    """Send one write through `host` without waiting. The returned event is set if it is acknowledged."""
    acknowledged = threading.Event()
    threading.Thread(target=lambda: site.visitors.write_once(host) and acknowledged.set(), daemon=True).start()
    return acknowledged


def measure_outage_s(site, since):
    """Return the time from `since` until a new write has been acknowledged through every live host.

    New requests keep arriving, as from new visitors, because one that was sent to a dead host may wait for long.
    """
    writes = {host: [] for host in site.cluster.live}
    next_probe_at = 0

    def is_served():
        nonlocal next_probe_at
        waiting = [host for host, sent in writes.items() if not any(one.is_set() for one in sent)]
        if time.monotonic() >= next_probe_at:
            next_probe_at = time.monotonic() + PROBE_INTERVAL_S
            for host in waiting:
                writes[host].append(start_write(site, host))
        return not waiting

    wait_for(is_served, f"{site.name} takes writes again")
    return time.monotonic() - since


def cut_power_after_last_writes(cluster, host, sites):
    """Cut the power of `host` a second after its peers last heard from it, and return when that was.

    In that second each site gets a write through `host`. If `host` is the owner, no standby can learn of that write, so
    it is lost unless its response is held.
    """
    began = time.monotonic()
    for other in cluster.others(host):
        other.network.block("-s", host.address)
    for site in sites:
        start_write(site, host)
    pause(1)
    host.cut_power()
    for other in cluster.live:
        other.network.unblock()
    return began


@contextlib.contextmanager
def cut_off_from_daemons(cluster, host):
    """Keep the other daemons from hearing that of `host`, so that no standby gets its writes.

    Gossip and the cluster network go on, and with them every way by which output could leave. The rules are on the
    other hosts, so they outlast a reload of this one's firewall.
    """
    others = cluster.others(host)
    for other in others:
        other.network.block("-s", host.address, "-p", "tcp", "-m", "multiport", "--ports", MESH_PORT)
    try:
        yield
    finally:
        for other in others:
            other.network.unblock()


def gates_on(host):
    """Return the process IDs of the host's gates."""
    gates = []
    for pid in processes_of(host):
        with contextlib.suppress(OSError):
            if b"node.ingress.gate" in Path(f"/proc/{pid}/cmdline").read_bytes():
                gates.append(pid)
    return gates


def load_rules_without_orca(host):
    """Load the iptables rules as if they had been saved before Orca had any."""
    rules = host.run("iptables-save").good().out.splitlines(keepends=True)
    host.run("iptables-restore", stdin="".join(line for line in rules if "ORCA-" not in line)).good()


def restart_daemon(host):
    host.stop_daemon()
    host.spawn("up")
    wait_for(lambda: host.get("/v1/node"), f"the daemon on {host.name} responds")


@contextlib.contextmanager
def full_pool(host):
    """Keep the pool of `host` from growing, and take all its free space."""
    host.path("/etc/cluster.toml").write_text(f"[failover]\nfile_bytes_max = {host.pool_file.stat().st_size}\n")
    host.options = ("--config", "/etc/cluster.toml")
    restart_daemon(host)
    filler = str(host.pool_file.with_name("mnt") / "filler")
    host.run("sh", "-c", FILL, filler)
    yield
    host.run("rm", filler).good()
    host.options = ()
    restart_daemon(host)


def damage_pool(host, block):
    """Overwrite the first block with this content behind the back of btrfs, as a failing disk would."""
    with host.pool_file.open("r+b") as pool:
        while (found := pool.read(len(block))) != block:
            assert found, f"the pool of {host.name} does not have that block"
        pool.seek(-len(block), os.SEEK_CUR)
        pool.write(bytes(len(block)))
        pool.flush()
        os.fsync(pool.fileno())
