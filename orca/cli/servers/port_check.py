"""Test the cluster's ports between every two hosts, before any new node starts."""

import secrets
from collections.abc import Mapping, Sequence

import msgspec

from orca.cli.servers.addresses import Probe
from orca.cli.servers.connection import Connection, HostStepError
from orca.cli.servers.hosts import on_each
from orca.cli.servers.remote import ports
from orca.config import HTTP_FALLBACK_PORT, HTTP_PORT, HTTPS_PORT, NodeConfig
from orca.model.network.firewall import Firewall


def cluster_ports(config: NodeConfig, *, is_running: bool) -> list[str]:
    """Return the ports at which other hosts must reach a node."""
    found = [(config.mesh_port, "tcp"), (config.gossip.port, "tcp"), (config.gossip.port, "udp")]
    # A running node closes its VXLAN port to hosts that have not joined yet.
    if config.docker and not config.witness and not (is_running and config.network.transport.value == "vxlan"):
        found.append((config.network.port, "udp"))
    return [f"{number + config.port_offset}/{protocol}" for number, protocol in found if number]


def listening_ports(config: NodeConfig) -> list[tuple[str, list[str]]]:
    """Return each address at which a new node must listen, with the ports of which it needs one there."""
    own = [(config.api_host, [config.api_port])]
    if not config.witness:
        fallback = [HTTP_FALLBACK_PORT] if config.http_port == HTTP_PORT else []
        own.append((config.http_host, [config.http_port, *fallback]))
        if config.proxy.tls and config.https_port != HTTPS_PORT:  # a node starts without the default ones
            own.append((config.http_host, [config.https_port]))

    found = [(config.listen, [port]) for port in cluster_ports(config, is_running=False)]
    for address, numbers in own:
        if numbers[0]:
            found.append((address, [f"{number + config.port_offset}/tcp" for number in numbers]))
    return found


def read_firewalls(host: Connection) -> tuple[Firewall, ...] | None:
    """Return the firewalls that a host uses; None if they are unknown, or its release is too old to tell."""
    try:
        return msgspec.json.decode(host.call(ports.list_firewalls), type=tuple[Firewall, ...] | None)
    except HostStepError, msgspec.DecodeError:
        return None


def failed_probes(
    hosts: Sequence[Connection], candidates: Mapping[str, Sequence[str]], wanted: Mapping[str, list[str]]
) -> list[Probe]:
    """Probe the `wanted` ports at each host's candidate addresses from all other hosts."""
    prefix = secrets.token_hex(8)
    probes = [
        Probe(source.label, target.label, address, port)
        for source in hosts
        for target in hosts
        if source is not target
        for address in candidates[target.label]
        for port in wanted[target.label]
    ]
    tagged = {f"{prefix}{number}": probe for number, probe in enumerate(probes)}

    def send(host: Connection) -> list[str]:
        return host.call(ports.send, {tag: (p.address, p.port) for tag, p in tagged.items() if p.source == host.label})

    on_each(hosts, lambda host: host.call(ports.listen, wanted[host.label], prefix))
    connected = on_each(hosts, send)
    received = on_each(hosts, lambda host: host.call(ports.stop_listening))
    return [one for tag, one in tagged.items() if tag not in connected[one.source] and tag not in received[one.target]]
