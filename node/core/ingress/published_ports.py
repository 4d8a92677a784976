"""Describe the host ports that are open to everyone. Never blocks."""

from collections.abc import Iterator
from typing import Final

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.ingress.open_ports import firewalled_ports
from node.core.network.listen_addresses import join_host_port
from orca.model.deploys.plans import PublicPort
from orca.model.events import Severity
from orca.model.ids import display_name
from orca.model.ingress.published_ports import (
    WEB_PORTS,
    describe_ports,
    forwarded_ports,
    is_on_every_address,
    public_relays_of,
)
from orca.model.monitoring.doctor import Finding
from orca.model.spec.service import Protocol, ServiceSpec

_PORTS_SHOWN: Final = 10
_NOT_HTTP: Final = frozenset(
    {21, 22, 25, 53, 110, 143, 389, 443, 465, 587, 636, 993, 995, 1883, 2222, 3306, 5432, 5672, 6379, 11211, 27017}
)


def public_ports(state: ClusterState, spec: ServiceSpec) -> tuple[PublicPort, ...]:
    """Return the ports that Docker forwards past the host's firewall."""
    firewalled = firewalled_ports(state, spec)
    return tuple(
        PublicPort(host_ip=one.host_ip.strip("[]"), host_port=one.host_port, port=one.port, protocol=one.protocol)
        for one in forwarded_ports(spec)
        if one.host_port is not None and one not in firewalled
    )


def unrouted_port(spec: ServiceSpec) -> int | None:
    """Return the container's port to suggest a domain for; None if the service needs none, or serves no HTTP."""
    published = [port for port in spec.ports if port.host_port is not None and port.protocol is Protocol.TCP]
    if spec.routes or any(port.host_port in WEB_PORTS.values() for port in published):
        return None
    return next((port.port for port in published if is_on_every_address(port) and port.port not in _NOT_HTTP), None)


def public_port_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield a finding for each service with public ports, including those of replicas that are yet to be replaced."""
    for _, record in sorted(state.services.items()):
        ports = (one for spec in _live_specs(state, record) for one in public_ports(state, spec))
        names = list(
            dict.fromkeys(f"{join_host_port(one.host_ip, one.host_port)}/{one.protocol.value}" for one in ports)
        )
        if names and not record.is_stopped:
            more = f" and {len(names) - _PORTS_SHOWN} more" if len(names) > _PORTS_SHOWN else ""
            yield Finding(
                severity=Severity.WARNING,
                subject=display_name(record.id),
                message=f"publishes {', '.join(names[:_PORTS_SHOWN])}{more} to everyone who can reach its node: "
                "it was adopted or published before 0.7.0, so Docker forwards it past the host's firewall",
                mend="if that is not intended, deploy once without the host port. When you publish it again, the "
                "firewall applies",
            )
        firewalled = [port.host_port for port in firewalled_ports(state, record.spec) if port.host_port]
        if firewalled and not record.is_stopped:
            yield Finding(
                severity=Severity.INFO,
                subject=display_name(record.id),
                message=f"publishes {describe_ports(firewalled)} to everyone whom its node's firewall lets in",
                mend="if that is not intended, restrict it in the firewall, or remove the host port",
            )
        relayed = [relay.listen for relay in public_relays_of(record.spec)]
        if relayed and not record.is_stopped:
            yield Finding(
                severity=Severity.INFO,
                subject=display_name(record.id),
                message=f"publishes {describe_ports(relayed)} on every node through the ingress, to "
                "everyone whom that host's firewall (ufw, INPUT rules) lets in",
                mend="if that is not intended, restrict it in the firewall of every node, or remove the host port",
            )


def _live_specs(state: ClusterState, record: ServiceRecord) -> list[ServiceSpec]:
    running = {one.revision for one in state.allocation_table.of_service(record.id).values()}
    running.add(record.current.revision)
    return [one.spec for one in record.revisions if one.revision in running]
