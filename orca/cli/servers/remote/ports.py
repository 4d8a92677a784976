"""The host's side of the port test. Ports have the form `6881/tcp`.

A TCP probe succeeds if it connects. A UDP probe succeeds if its tag arrives at the right host. A raw socket sees every
datagram that passes the firewall, even at a port that a running node or the kernel's WireGuard holds.
"""

import errno
import json
import select
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from typing import Final

from orca.cli.servers.remote.programs import StepError, run

_CONTAINER_INTERFACES: Final = ("docker", "br-", "veth", "podman", "orca", "cni", "virbr", "lxcbr", "lxdbr")
_CONNECT_S: Final = 4.0
_DATAGRAMS: Final = 6
_GAP_S: Final = 0.15
_listening = ExitStack()
_received: set[str] = set()


def interfaces() -> list[str]:
    """Return the host's lasting addresses, with their prefix lengths."""
    return [
        f"{address['local']}/{address['prefixlen']}"
        for link in json.loads(run("list the addresses", "ip", "-json", "address", "show", "up"))
        if link.get("ifname", "lo") != "lo" and not link["ifname"].startswith(_CONTAINER_INTERFACES)
        for address in link["addr_info"]
        if address.get("scope") == "global" and not address.get("temporary")
    ]


def list_firewalls() -> str:
    """Return the host's firewalls as JSON, from the release whose Python runs this."""
    return run("read the firewall's rules", sys.executable, "-I", "-m", "node.network.firewall")


def check_free(places: list[tuple[str, list[str]]]) -> None:
    """Raise StepError unless one of the ports is free at each of these addresses."""
    taken = []
    for address, ports in places:
        if not any(_is_free(address, port) for port in ports):
            taken += ports
    if taken:
        raise StepError(
            f"another program uses port {', '.join(taken)}",
            "`ss -tulpn` names it; give Orca other ports, such as http_port, in a file for --config",
        )


def listen(ports: list[str], prefix: str) -> None:
    """Accept connections at the free `ports`, and collect the UDP tags that start with `prefix`."""
    raw, stop = [], threading.Event()
    for family, address in ((socket.AF_INET, "0.0.0.0"), (socket.AF_INET6, "::")):  # noqa: S104 - as the node will
        for port in ports:
            with suppress(OSError):  # the node has the port, or the host has no IPv6
                _listening.enter_context(_bind(address, port))
        with suppress(OSError):
            raw.append(_listening.enter_context(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_UDP)))

    def collect() -> None:
        while not stop.is_set():
            for one in select.select(raw, (), (), _GAP_S)[0]:
                _, found, number = one.recv(256).partition(prefix.encode())
                if found:
                    _received.add(prefix + number.decode(errors="replace"))

    collector = threading.Thread(target=collect, daemon=True)
    collector.start()
    _listening.callback(collector.join)
    _listening.callback(stop.set)


def send(probes: dict[str, tuple[str, str]]) -> list[str]:
    """Send each tag's probe to its address and port. Return the tags of the TCP probes that connected."""

    def connects(tag: str) -> bool:
        address, port = probes[tag]
        target = (address, int(port.partition("/")[0]))
        with suppress(OSError), _socket(address, port) as sender:
            sender.settimeout(_CONNECT_S)
            if port.endswith("/tcp"):
                sender.connect(target)
                return True
            for _ in range(_DATAGRAMS):
                sender.sendto(tag.encode(), target)
                time.sleep(_GAP_S)
        return False

    with ThreadPoolExecutor(64) as pool:
        return [tag for tag, has_connected in zip(probes, pool.map(connects, probes), strict=True) if has_connected]


def stop_listening() -> list[str]:
    """Release the ports, and return the tags that arrived."""
    _listening.close()
    return sorted(_received)


def _is_free(address: str, port: str) -> bool:
    try:
        _bind(address, port).close()
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise StepError(f"cannot listen on {address}, port {port}: {error.strerror}") from error
        return False
    return True


def _socket(address: str, port: str) -> socket.socket:
    kind = socket.SOCK_STREAM if port.endswith("/tcp") else socket.SOCK_DGRAM
    return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)


def _bind(address: str, port: str) -> socket.socket:
    with ExitStack() as on_error:
        bound = on_error.enter_context(_socket(address, port))
        if ":" in address:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, port.endswith("/tcp"))
        bound.bind((address, int(port.partition("/")[0])))
        if port.endswith("/tcp"):
            bound.listen(socket.SOMAXCONN)
        on_error.pop_all()
    return bound
