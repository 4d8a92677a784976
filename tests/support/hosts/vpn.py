"""Hosts behind NAT, and a WireGuard VPN that joins them to one outside, as a user would run it."""

import contextlib
import itertools
import subprocess
from pathlib import Path

from tests.support.waiting import until

NETWORK = "100.64.0.0/10"
MTU = 1280
PORT = 41641


def hide_behind_nat(hidden, gateway, outside):
    """Let the `hidden` namespaces reach `outside` only through `gateway`, which masquerades them."""
    quiet = [f"net.ipv4.conf.{device}.send_redirects=0" for device in ("all", "eth0")]
    gateway.run("sysctl", "net.ipv4.ip_forward=1", *quiet)
    gateway.run("iptables", "-t", "nat", "-A", "POSTROUTING", "-d", outside.address, "-j", "MASQUERADE")
    for namespace in hidden:
        namespace.add_route(outside.address, "via", gateway.address)
        outside.add_route("blackhole", namespace.address)


@contextlib.contextmanager
def running_vpn(hidden, outside, directory):
    """Give each namespace an address in `NETWORK`. Only the hidden ones can begin a handshake."""
    addresses = {namespace: f"100.64.0.{number}" for number, namespace in enumerate((*hidden, outside), 1)}
    with contextlib.ExitStack() as stack:
        for namespace, address in addresses.items():
            stack.enter_context(_interface(namespace, address, directory))

        for namespace, peer in itertools.permutations(addresses, 2):
            key = peer.run("wg", "show", peer.name, "public-key").strip()
            settings = ["allowed-ips", addresses[peer]]
            if namespace != outside:
                settings += ["endpoint", f"{peer.address}:{PORT}", "persistent-keepalive", "5"]
            namespace.run("wg", "set", namespace.name, "peer", key, *settings)
        yield


@contextlib.contextmanager
def _interface(namespace, address, directory):
    """The interface is named after its namespace, because the control sockets of all share one directory."""
    name = namespace.name
    key = directory / f"{name}.key"
    key.write_text(namespace.run("wg", "genkey"))
    command = namespace.command("wireguard-go", "--foreground", name)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            until(Path(f"/var/run/wireguard/{name}.sock").exists, "wireguard-go has started")
            namespace.run("wg", "set", name, "private-key", str(key), "listen-port", str(PORT))
            namespace.run("ip", "address", "add", f"{address}/24", "dev", name)
            namespace.run("ip", "link", "set", name, "mtu", str(MTU), "up")
            yield
        finally:
            process.terminate()
