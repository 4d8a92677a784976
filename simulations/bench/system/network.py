"""Traffic between containers on two hosts: `python -m simulations.bench network`.

The same client container reaches the same servers three ways, in turns: by service name, over a tunnel of the same kind
that is built by hand with plain routes and no NAT, and through a published port. Each result is the median of three.
"""

import argparse
import json
import re
import statistics
import subprocess
import time
from functools import partial

import psutil

from simulations.bench.report import print_progress
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import old_docker
from tests.support.hosts.host import Host
from tests.support.hosts.postgres_client import CLIENT, Client, deploy, on

ROUNDS, SECONDS = 3, 5
CONNECTIONS, PROCESSES = 20_000, 4
GOAL_TUNNEL, GOAL_PUBLISHED, GOAL_INGRESS, GOAL_CPU = 0.9, 0.75, 0.8, 0.02
NGINX = "echo 'daemon off; events {} http { access_log off; server { return 200 ok; } }' > /c; exec nginx -c /c"
SERVERS = {
    "db": {"image": "postgres:15", "environment": {"POSTGRES_PASSWORD": "secret"}, "ports": ["5432:5432"]},
    "redis": {"image": "redis:7", "command": "redis-server --protected-mode no --save ''", "ports": ["6379:6379"]},
    "iperf": {**CLIENT, "command": "iperf3 -s", "ports": ["5201:5201"]},
    "web": {
        "image": "nginx:stable",
        "command": ["sh", "-c", NGINX],
        "expose": ["80"],
        "labels": {"orca.domain": "web.localhost"},
    },
}
ECHO = f"""
import os, resource, selectors, socket
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
port = 7000 + next((number for number in range(1, {PROCESSES}) if not os.fork()), 0)
listener, selector = socket.create_server(("", port), backlog=4096), selectors.DefaultSelector()
selector.register(listener, selectors.EVENT_READ)
while True:
    for key, _ in selector.select():
        if key.fileobj is listener:
            selector.register(listener.accept()[0], selectors.EVENT_READ)
        elif data := key.fileobj.recv(1):
            key.fileobj.send(data)
        else:
            selector.unregister(key.fileobj).fileobj.close()
"""
HOLD = f"""
import resource, socket, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
address = socket.gethostbyname("echo"), int(sys.argv[1])
held = [socket.create_connection(address, 30) for _ in range({CONNECTIONS // PROCESSES})]
print(flush=True)
input()
print(sum(one.send(b"x") and one.recv(1) == b"x" for one in held), flush=True)
input()
"""


def pgbench(run, host):
    output = run("pgbench", "-h", host, "-U", "postgres", "-n", "-S", "-c", "8", "-T", str(SECONDS))
    return float(re.search(r"tps = ([\d.]+)", output)[1])


def redis(run, host):
    output = run("redis-benchmark", "-h", host, "-t", "get", "-n", "150000", "--csv")
    return float(output.splitlines()[-1].split(",")[1].strip('"'))


def iperf(run, host):
    return (
        json.loads(run("iperf3", "-c", host, "-t", str(SECONDS), "-J"))["end"]["sum_received"]["bits_per_second"] / 1e6
    )


WORK = {"db": ("pgbench -S, tps", pgbench), "redis": ("Redis GET/s", redis), "iperf": ("iperf3, Mbit/s", iperf)}


def build_tunnel(hosts, transport):
    """Give host N the Docker network 10.99.N.0/24, and route the two through a tunnel."""
    keys = [subprocess.check_output(["wg", "genkey"], text=True) for _ in hosts]
    for own, (host, peer) in enumerate(zip(hosts, reversed(hosts), strict=True)):
        other = 1 - own
        options = ("--subnet", f"10.99.{own}.0/24", "-o", "com.docker.network.bridge.enable_ip_masquerade=false")
        host.docker("network", "create", *options, "zz-manual")  # the last name, so that it gets no default route
        if transport == "vxlan":
            script = f"ip link add manual type vxlan id 5 dstport 4999 remote {peer.address}; mtu=1450"
        else:
            public = subprocess.check_output(["wg", "pubkey"], input=keys[other], text=True).strip()
            host.path("key").write_text(keys[own])
            script = (
                "ip link add manual type wireguard || wireguard-go manual; mtu=1420; wg set manual listen-port 4999 "
                f"private-key key peer {public} endpoint {peer.address}:4999 allowed-ips 10.99.0.0/16"
            )
        script += (
            f"; ip address add 10.99.9.{own + 1}/24 dev manual; ip link set manual mtu $mtu up"
            f"; ip route add 10.99.{other}.0/24 via 10.99.9.{other + 1}"
            "; iptables -I DOCKER-USER -i manual -j ACCEPT; iptables -I DOCKER-USER -o manual -j ACCEPT"
        )
        host.run("sh", "-ec", script).good()


def attach(replica, number):
    """Connect a container to the manual network of host `number`, and return its address there."""
    host, container = replica.host, replica.container
    host.docker("network", "connect", "zz-manual", container["Id"])
    route = ("ip", "route", "add", "10.99.0.0/16", "via", f"10.99.{number}.1")
    host.run("nsenter", f"--net={container['NetworkSettings']['SandboxKey']}", *route).good()
    template = '{{(index .NetworkSettings.Networks "zz-manual").IPAddress}}'
    return host.docker("inspect", "-f", template, container["Id"]).strip()


def daemon_cpu_s(hosts):
    return sum(sum(one.cpu_times()[:2]) for host in hosts for one in psutil.Process(host.process.pid).children())


def row(transport, what, result, baseline, name, goal):
    ratio = result / baseline
    verdict = "" if goal is None else f"goal {goal}: {'met' if ratio >= goal else 'MISSED'}"
    print(f"{transport:10}{what:28}{result:9.0f}{baseline:9.0f}  {name:18}{ratio:5.2f}  {verdict}", flush=True)


def measure_services(cluster, transport, client):
    hosts = cluster.hosts

    def run(*command):
        container = client.replica.container["Id"]
        return (
            hosts[1]
            .run("docker", "exec", "-e", "PGPASSWORD=secret", "-e", "PGDATABASE=postgres", container, *command)
            .good()
            .out
        )

    run("pgbench", "-h", "db", "-U", "postgres", "-i", "-q")
    build_tunnel(hosts, transport)
    attach(client.replica, 1)
    busiest = 0.0
    for service, (what, work) in WORK.items():
        manual = attach(*cluster.replicas(f"bench/{service}"), 0)
        results = {target: [] for target in (service, manual, hosts[0].address)}
        cpu_s = wall_s = 0.0
        for _ in range(ROUNDS):
            for target, values in results.items():
                began, used = time.monotonic(), daemon_cpu_s(hosts)
                values.append(work(run, target))
                if target == service:
                    cpu_s, wall_s = cpu_s + daemon_cpu_s(hosts) - used, wall_s + time.monotonic() - began
        busiest = max(busiest, cpu_s / wall_s / len(hosts))
        named, by_hand, published = map(statistics.median, results.values())
        row(transport, what, named, by_hand, "hand-built tunnel", GOAL_TUNNEL)
        goal = GOAL_PUBLISHED if (service, transport) == ("db", "vxlan") else None
        row(transport, what, named, published, "published port", goal)
    print(f"{transport:10}CPU per daemon, at most: {busiest:.1%} of a core (goal {GOAL_CPU:.0%})")


def measure_ingress(cluster, transport):
    def requests_per_s(host):
        output = cluster.client.run(
            "wrk", "-t1", "-c32", f"-d{SECONDS}s", "-HHost: web.localhost", f"http://{host.address}/"
        )
        assert "Non-2xx" not in output, output
        return float(re.search(r"Requests/sec:\s+([\d.]+)", output)[1])

    rounds = [[requests_per_s(host) for host in cluster.hosts] for _ in range(ROUNDS)]
    local, remote = map(statistics.median, zip(*rounds, strict=True))
    row(
        transport,
        "ingress, remote, requests/s",
        remote,
        local,
        "local replica",
        GOAL_INGRESS if transport == "vxlan" else None,
    )


def measure_connections(transport, client):
    """Open all connections, then send a byte through each while all are still open."""
    command = [
        "docker",
        "-H",
        client.replica.host.docker_url,
        "exec",
        "-i",
        client.replica.container["Id"],
        "python3",
        "-c",
    ]
    holders = [
        subprocess.Popen([*command, HOLD, str(7000 + number)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        for number in range(PROCESSES)
    ]
    assert all(one.stdout.readline() for one in holders), "a client could not open its connections"
    for one in holders:
        print(file=one.stdin, flush=True)
    working = sum(int(one.stdout.readline()) for one in holders)
    for one in holders:
        one.communicate("\n")
    row(transport, "concurrent connections", working, CONNECTIONS, "opened", 1)


def main(transports):
    for transport in transports:
        print_progress(f"network: {transport} ...")
        with running_cluster(
            [old_docker()] * 2,
            has_registry=True,
            configure=partial(Host.use_transport, transport=transport),
            has_workstation=False,
        ) as cluster:
            servers = {**SERVERS, "echo": {**CLIENT, "command": ["python3", "-c", ECHO]}}
            deploy(
                cluster,
                "bench",
                {"app": on("n2", CLIENT), **{name: on("n1", one) for name, one in servers.items()}},
            )
            client = Client(cluster, "bench/app")
            wait_for(client.is_routed, "the tunnel carries connections")
            measure_ingress(cluster, transport)
            measure_services(cluster, transport, client)
            measure_connections(transport, client)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--transport", action="append", choices=("vxlan", "wireguard"))
    main(parser.parse_args().transport or ("vxlan", "wireguard"))
