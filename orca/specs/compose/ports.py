"""Read the `ports` and `expose` of a Compose service."""

import re
from typing import Final

import msgspec

from orca.model.spec.service import PortSpec, Protocol
from orca.specs.ports import PORT_ALLOWED, TEXT_MAX, parse_range, read_port_range
from orca.specs.typed_cursor import Item, Section

_CHOSEN_BY_DOCKER: Final = re.compile(r"(?:.*:)?0?:(?P<port>[0-9-]+(?:/\w+)?)")
_ONE_OF_A_RANGE: Final = re.compile(r"(?P<first>(?:.*:)?[0-9]+)-[0-9]+(?P<port>:[0-9]+(?:/\w+)?)")
_EMPTY_PARTS: Final = re.compile(r"^:(?=[0-9-]+:[^:]+$)|/$")
"""An empty address or protocol, as an unset variable leaves in `${BIND}:80:80`."""
_PROTOCOLS: Final = {"": Protocol.TCP} | {name: one for one in Protocol for name in (one.value, one.value.upper())}
_FIRST_PORT: Final = "only the first port of the range is published; add a route to reach several replicas"


def read_ports(section: Section, origins: dict[str, Item]) -> tuple[PortSpec, ...]:
    """Read `ports`, then any additional ports in `expose`."""
    found: dict[PortSpec, None] = {}
    for item in [] if (ports := section.get("ports")) is None else ports.items():
        made = _long_port(item) if item.is_table else _short_port(item)
        if made and made[0].host_port is None:
            item.ignore("not published because no host port is given; routes and other services can still reach it")
        for port in made:
            _add(found, port, item, origins)
    known = {(port.port, port.protocol) for port in found}
    for item in [] if (expose := section.get("expose")) is None else expose.items():
        made = _short_port(item)
        if made and made[0].host_port is not None:
            item.ignore("expose does not publish a host port; move this entry to `ports` for that")
        for port in made:
            if (port.port, port.protocol) not in known:
                _add(found, PortSpec(port=port.port, protocol=port.protocol), item, origins)
    return tuple(found)


def _add(found: dict[PortSpec, None], port: PortSpec, item: Item, origins: dict[str, Item]) -> None:
    if port not in found:
        origins[f"ports[{len(found)}]"] = item
        found[port] = None


def _short_port(item: Item) -> tuple[PortSpec, ...]:
    text = item.text()
    if text is None:
        return ()
    text = _EMPTY_PARTS.sub("", text.strip()[: 2 * TEXT_MAX])
    if (found := _CHOSEN_BY_DOCKER.fullmatch(text)) is not None:
        text = found["port"]
    elif (found := _ONE_OF_A_RANGE.fullmatch(text)) is not None:
        item.ignore(_FIRST_PORT)
        text = found["first"] + found["port"]
    try:
        return read_port_range(item, text)
    except ValueError as problem:
        item.refuse(str(problem), PORT_ALLOWED)
        return ()


def _long_port(item: Item) -> tuple[PortSpec, ...]:
    ignored = dict.fromkeys(
        ("mode", "name", "app_protocol"), "ignored: each replica publishes the port on its own node"
    )
    table = Section(item, ("target", "published", "host_ip", "protocol"), ignored=ignored, allows_extensions=True)
    target = table.read("target", Item.integer, None)
    protocol = table.read("protocol", lambda one: one.choice(_PROTOCOLS), Protocol.TCP)
    if target is None:
        if not table.has("target"):
            item.refuse("the port has no target", "target: 80")
        return ()
    published = table.get("published")
    text = None if published is None else published.text()
    if published is None or not text:
        return (PortSpec(port=target, protocol=protocol),)
    try:
        hosts = parse_range(text)
    except ValueError as problem:
        published.refuse(str(problem), '"8080"')
        return ()
    published.spend(steps=len(hosts) // 64)
    if len(hosts) != 1:
        published.ignore(_FIRST_PORT)
    made = PortSpec(port=target, protocol=protocol, host_port=hosts[0] or None)
    host_ip = table.read("host_ip", Item.text, "").strip("[]") or made.host_ip
    return (msgspec.structs.replace(made, host_ip=host_ip),)
