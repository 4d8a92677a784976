"""Network namespaces on a private bridge, with links that can be cut and filtered."""

import contextlib
import os
import random
import re
import socket
import subprocess
from dataclasses import dataclass, field
from pathlib import Path


def _run(*command, is_checked=True):
    done = subprocess.run(command, capture_output=True, timeout=60, check=False)
    assert done.returncode == 0 or not is_checked, f"{' '.join(command)}: {done.stderr.decode().strip()}"
    return done.stdout.decode()


@contextlib.contextmanager
def entered(namespace_path):
    """Put the sockets and processes that this thread creates into the network namespace at that path."""
    with Path("/proc/thread-self/ns/net").open("rb") as own, Path(namespace_path).open("rb") as target:
        os.setns(target)
        try:
            yield
        finally:
            os.setns(own)


def socket_in(namespace_path, kind=socket.SOCK_STREAM):
    """Create a socket in the network namespace at that path, for use by the test process."""
    with entered(namespace_path):
        return socket.socket(socket.AF_INET, kind)


@dataclass(frozen=True)
class Namespace:
    """A network namespace and the address of its only link."""

    name: str
    address: str
    routes: list[tuple[str, ...]] = field(default_factory=list, compare=False)

    def command(self, *words):
        """Return a command that runs `words` in this namespace, on the machine's own file system."""
        return ["nsenter", f"--net=/run/netns/{self.name}", *words]

    def run(self, *words):
        """Run a command that must succeed, and return its output."""
        return _run(*self.command(*words))

    def tcp_socket(self):
        return socket_in(f"/run/netns/{self.name}")

    def unplug(self):
        _run("ip", "-n", self.name, "link", "set", "eth0", "down")

    def plug(self):
        _run("ip", "-n", self.name, "link", "set", "eth0", "up")
        _run("ip", "-n", self.name, "route", "replace", "default", "dev", "eth0", is_checked=False)
        for route in self.routes:
            _run("ip", "-n", self.name, "route", "replace", *route)

    def add_route(self, *route):
        """Add a route that returns whenever the link is plugged in."""
        self.routes.append(route)
        self.plug()

    def change_address(self):
        """Move to another address of the same subnet, as after a new DHCP lease."""
        subnet, _, number = self.address.rpartition(".")
        address = f"{subnet}.{(int(number) + 10) % 250}"
        self.run("ip", "addr", "del", f"{self.address}/24", "dev", "eth0")
        self.run("ip", "addr", "add", f"{address}/24", "dev", "eth0")
        object.__setattr__(self, "address", address)
        self.plug()

    def remove_container_links(self):
        """As a reboot does.

        A dead container's namespace, with its address, lasts while its sockets retransmit. A bridge that a restored
        disk has forgotten would keep the route to its subnet.
        """
        links = self.run("ip", "-brief", "link")
        for link in re.findall(r"^(veth\w+(?=@)|br-[0-9a-f]{12}\b)", links, re.MULTILINE):
            _run("ip", "-n", self.name, "link", "delete", link, is_checked=False)

    def block(self, *match):
        """Drop matching incoming packets, as a firewall does: `block("-s", ADDRESS, "-p", "udp")`."""
        self.run("iptables", "-A", "INPUT", *match, "-j", "DROP")

    def unblock(self):
        """Delete the rules of `block`, and no others."""
        for rule in self.run("iptables", "-S", "INPUT").splitlines():
            if rule.endswith("-j DROP"):
                self.run("iptables", "-D", *rule.split()[1:])


@contextlib.contextmanager
def namespaces(count):
    """Yield `count` namespaces that reach each other and nothing else."""
    tag = f"ot{os.getpid() % 10_000:04d}{random.randrange(1000):03d}"
    bridge, switch = f"{tag}b", f"{tag}s"
    subnet = f"10.{random.randrange(200, 250)}.{random.randrange(256)}"
    made = [Namespace(f"{tag}n{number}", f"{subnet}.{number}") for number in range(1, count + 1)]
    with contextlib.ExitStack() as stack:
        # The bridge has its own namespace, out of reach of the machine's firewall rules, such as Docker's.
        _run("ip", "netns", "add", switch)
        stack.callback(_run, "ip", "netns", "del", switch, is_checked=False)
        _run("ip", "-n", switch, "link", "add", bridge, "up", "type", "bridge")
        for number, one in enumerate(made, 1):
            _run("ip", "netns", "add", one.name)
            stack.callback(_run, "ip", "netns", "del", one.name, is_checked=False)
            port = f"p{number}"
            _run("ip", "-n", switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", one.name)
            _run("ip", "-n", switch, "link", "set", port, "master", bridge, "up")
            _run("ip", "-n", one.name, "addr", "add", f"{one.address}/24", "dev", "eth0")
            _run("ip", "-n", one.name, "link", "set", "lo", "up")
            one.plug()
        yield made
