"""Parse port notation: `80`, `8080:80`, `127.0.0.1:53:53/udp`, `9000-9010:80-90`."""

import re
from typing import Final

from orca.model.spec.service import PortSpec, Protocol
from orca.specs.error_collector import shown
from orca.specs.typed_cursor import Item

RANGE_MAX: Final = 1_000
TEXT_MAX: Final = 200
"""No valid port is longer. The patterns take quadratic time on some long texts."""
PORT_ALLOWED: Final = '80, "8080:80", "127.0.0.1:53:53/udp"'

_PORT: Final = re.compile(
    r"(?:(?:(?P<ip>\[[0-9A-Fa-f:.%]+\]|[0-9.]+|[0-9A-Fa-f:]*::[0-9A-Fa-f:]*):)?(?P<host>[0-9]*(?:-[0-9]+)?):)?"
    r"(?P<port>[0-9]{1,9}(?:-[0-9]{1,9})?)(?:/(?P<protocol>[A-Za-z]+))?"
)


def read_port_range(item: Item, text: str) -> tuple[PortSpec, ...]:
    """Return `parse_ports` of the `text` of `item`, and charge the load for them. Raises ValueError."""
    ports = parse_ports(text)
    item.spend(values=len(ports) - 1, steps=6 * len(ports))
    return ports


def parse_ports(text: str) -> tuple[PortSpec, ...]:
    """Parse a port or port range. The numbers are validated later. Raises ValueError."""
    match = _PORT.fullmatch(text.strip()) if len(text) <= TEXT_MAX else None
    if match is None:
        raise ValueError(f"invalid port {shown(text)}: expected a value such as {PORT_ALLOWED}")
    name = (match["protocol"] or "tcp").lower()
    if name not in {"tcp", "udp"}:
        raise ValueError(f"protocol {shown(name)} is not supported; use tcp or udp")
    protocol = Protocol(name)
    address = (match["ip"] or "0.0.0.0").strip("[]")  # noqa: S104 - same default as Docker
    ports = parse_range(match["port"])
    if not match["host"]:
        if match["ip"]:
            raise ValueError(f"{shown(text)} has an address but no host port; use the form 127.0.0.1:8080:80")
        return tuple(PortSpec(port=port, protocol=protocol) for port in ports)
    hosts = parse_range(match["host"])
    if len(hosts) != len(ports):
        raise ValueError(f"{shown(text)} maps {len(hosts)} host ports to {len(ports)} container ports")
    return tuple(
        PortSpec(port=port, protocol=protocol, host_port=host, host_ip=address)
        for host, port in zip(hosts, ports, strict=True)
    )


def parse_range(text: str) -> tuple[int, ...]:
    """Parse `80` or `80-90`. Raises ValueError."""
    first, dash, last = text.partition("-")
    if not first.isdecimal() or (dash and not last.isdecimal()) or len(text) > 24:
        raise ValueError(f"invalid port or port range {shown(text)}")
    low, high = int(first), int(last or first)
    if high < low or high - low >= RANGE_MAX:
        advice = "" if high < low else "; for more, use the host's network with network_mode"
        raise ValueError(f"invalid port range {shown(text)}: must contain 1 to {RANGE_MAX} ports{advice}")
    return tuple(range(low, high + 1))
