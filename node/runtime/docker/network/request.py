"""Docker's names and request fields for the networks of a spec. No I/O."""

import re
from typing import Any, Final

from node.runtime.interface import DnsConfig
from orca.model.spec.connectivity import (
    aliases_in,
    attachment_of,
    definition_of,
    host_names,
    is_isolated,
    network_name,
    network_of,
    options_of,
    replica_names,
)
from orca.model.spec.job_derivation import is_run
from orca.model.spec.network_options import NetworkDefinition
from orca.model.spec.service import ServiceSpec

_SERVERS_MAX: Final = 3


def docker_networks(spec: ServiceSpec) -> dict[str, str]:
    """Return the spec's networks by their Docker names, in order."""
    return {network_name(spec.project, one, definition_of(spec, one)): one for one in spec.networks}


def network_fields(definition: NetworkDefinition) -> dict[str, Any]:
    """Return the SDK's arguments for creating a network, apart from its name and labels."""
    pools = [
        {"Subnet": one.subnet, "IPRange": one.ip_range, "Gateway": one.gateway, "AuxiliaryAddresses": one.aux_addresses}
        for one in definition.pools
    ]
    return {
        "driver": definition.driver or "bridge",
        "options": definition.driver_opts,
        "internal": definition.internal,
        "enable_ipv6": definition.enable_ipv6,
        "ipam": {"Driver": definition.ipam_driver or "default", "Config": pools, "Options": definition.ipam_options},
    }


def endpoint_body(spec: ServiceSpec, network: str, slot: int) -> dict[str, Any]:
    """Return a replica's settings in `network`. Docker resolves these names when service discovery does not."""
    attachment = attachment_of(spec, network)
    implied = () if is_run(spec) else (*host_names(spec), *replica_names(spec, slot))
    addresses = {
        "IPv4Address": attachment.ipv4_address,
        "IPv6Address": attachment.ipv6_address,
        "LinkLocalIPs": list(attachment.link_local_ips),
    }
    body = {
        "Aliases": list(dict.fromkeys((str(spec.name), *aliases_in(spec, network), *implied))),
        "Links": link_list(spec),
        "IPAMConfig": {key: value for key, value in addresses.items() if value},
        "MacAddress": attachment.mac_address,
        "DriverOpts": attachment.driver_opts,
    }
    return {key: value for key, value in body.items() if value}


def link_list(spec: ServiceSpec) -> list[str]:
    """Return the spec's links as `target:alias`."""
    return [f"{target}:{alias}" for alias, target in network_of(spec).links.items()]


def resolver_body(resolving: DnsConfig | None, spec: ServiceSpec) -> dict[str, Any]:
    """Return the DNS fields of a host configuration: this node first, then the spec's settings or the host's.

    Every name of a service is tried in the networks' search domains first. Asked for the bare name, Docker would
    respond with a container's address, which the next deploy invalidates.
    """
    if resolving is None:
        return {}
    options = options_of(spec)
    own_domains, host_domains = resolving.domains[: len(spec.networks)], resolving.domains[len(spec.networks) :]
    host_servers = () if is_isolated(spec) else resolving.servers[1:]

    ndots = resolving.dots_max + 1
    other_options = []
    for option in options.dns_opt:
        if chosen := re.fullmatch(r"ndots:([0-9]+)", option):
            ndots = max(ndots, int(chosen[1]))
        else:
            other_options.append(option)

    return {
        "Dns": [resolving.servers[0], *(options.dns or host_servers)][:_SERVERS_MAX],
        "DnsSearch": [*own_domains, *(domain for domain in options.dns_search or host_domains if domain != ".")],
        "DnsOptions": [f"ndots:{ndots}", *other_options],
    }
