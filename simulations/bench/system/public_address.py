"""Time how long the public address takes to leave a host after a power cut, with keepalived as the peer.

    sudo .venv/bin/python -m simulations.bench.system.public_address

Three hosts have a managed zone on Knot, a floating IP, and another one that keepalived manages. Each round cuts the
power of a host that has both addresses, alternately the Raft leader and a follower. An address has moved once a client
gets a connection through it, and the records have once the name server no longer lists the host.
"""

import argparse
import contextlib
import random
import shutil
import statistics
import subprocess
import time
from collections import defaultdict
from functools import partial

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.floating_ip import FloatingIp, floating_ip
from tests.support.hosts.name_server import managed_zone
from tests.support.knot import ZONE
from tests.support.service_files import HELLO_WAT

SERVICE = f'[[service]]\nname = "web"\nruntime = "wasm"\nmodule = "hello.wat"\nport = 80\ndomains = ["{ZONE}"]\n'
KEEPALIVED = """
vrrp_instance bench {{
  interface eth0
  virtual_router_id 1
  priority {priority}
  virtual_ipaddress {{
    {address}
  }}
}}
"""
TIMEOUT_S = 60


@contextlib.contextmanager
def keepalived(host, address, priority):
    """Run it with the default interval of one second."""
    host.path("/etc/keepalived.conf").write_text(KEEPALIVED.format(address=address, priority=priority))
    with subprocess.Popen(host.inside("keepalived", "--dont-fork", "--vrrp", "-f", "/etc/keepalived.conf")):
        try:
            yield
        finally:
            if host.init:
                host.run("sh", "-c", "kill $(cat /run/keepalived.pid)")
            else:
                host.network.run("ip", "address", "flush", "to", address)


def accepts(cluster, address):
    with cluster.client.tcp_socket() as connection:
        connection.settimeout(0.05)
        return connection.connect_ex((address, 80)) == 0


def steer(cluster, floating, host):
    """Move the floating IP to `host`."""
    drained = []
    while (holder := floating.wait_for_holder()) is not host:
        cluster.orca("drain", holder.name)
        drained.append(holder)
        floating.wait_for_holder(other_than=holder)
    for one in drained:
        cluster.orca("undrain", one.name)


def measure(cluster, zone, floating, victim):
    peer = FloatingIp(cluster, floating.address[:-1] + "1")
    checks = {
        "Orca, DNS records": lambda: (found := zone.addresses(ZONE)) and victim.address not in found,
        "Orca, floating IP": partial(accepts, cluster, floating.address),
        "keepalived": partial(accepts, cluster, peer.address),
    }
    with contextlib.ExitStack() as stack:
        for host in cluster.hosts:
            stack.enter_context(keepalived(host, peer.address, 200 if host is victim else 100))
        steer(cluster, floating, victim)
        wait_for(lambda: peer.holders() == [victim], "keepalived has chosen the host")
        wait_for(lambda: victim.address in zone.addresses(ZONE), "the host is published")
        wait_for(lambda: all(accepts(cluster, one.address) for one in (floating, peer)), "both addresses work")
        role = "leader" if cluster.leader() is victim else "follower"
        time.sleep(1 + random.random())  # not in step with a renewal
        began, times = time.monotonic(), {}
        victim.cut_power()
        while pending := checks.keys() - times.keys():
            assert time.monotonic() < began + TIMEOUT_S, f"did not move: {pending}"
            times |= {name: time.monotonic() - began for name in pending if checks[name]()}
            time.sleep(0.02)
    return role, times


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3, help="power cuts for each role (default: 3)")
    rounds, results = parser.parse_args().rounds, defaultdict(list)
    if missing := [one for one in ("knotd", "keepalived") if not shutil.which(one)]:
        parser.error(f"needs {' and '.join(missing)}")
    for role in ("leader", "follower") * rounds:
        # A new cluster each time, since Orca holds back hosts that keep failing.
        with (
            running_cluster([None] * 3, has_workstation=False) as cluster,
            managed_zone(cluster) as zone,
            floating_ip(cluster) as floating,
        ):
            cluster.hosts[0].path("hello.wat").write_text(HELLO_WAT)
            cluster.hosts[0].deploy(SERVICE)
            leader = cluster.leader()
            victim = leader if role == "leader" else max(cluster.others(leader), key=floating.is_on)
            role, times = measure(cluster, zone, floating, victim)
            for name, seconds in times.items():
                results[name, role].append(seconds)
    print("| Address | Lost host | Cuts | Median, s | Worst, s |\n|---|---|--:|--:|--:|")
    for (name, role), times in sorted(results.items()):
        print(f"| {name} | {role} | {len(times)} | {statistics.median(times):.1f} | {max(times):.1f} |")


if __name__ == "__main__":
    main()
