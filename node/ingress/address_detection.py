"""Work out at which of the host's addresses clients reach the ingress."""

from collections.abc import Collection, Sequence
from ipaddress import ip_address

from consensus.state.records.public_address import FloatingIpRecord
from node.core.network.listen_addresses import CONTAINER_INTERFACES
from node.ingress.interface_addresses import InterfaceAddress
from orca.config import NodeConfig
from orca.model.nodes.ingress_facts import host_address


def dns_addresses(
    config: NodeConfig, present: Sequence[InterfaceAddress], bound: Collection[str]
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the node's public addresses and its private one. The ingress listens on `bound`."""
    if config.public.addresses is not None:
        return tuple(str(ip_address(one)) for one in config.public.addresses), ()
    own = (str(one.address.ip) for one in _of_host(present) if one.is_stable)
    chosen = [one for one in (*bound, config.gossip.advertise) if host_address(one) and _listens(bound, one)]
    usable = [ip_address(one) for one in (*chosen, *own) if host_address(one) and _listens(bound, one)]
    public = {one.version: str(one) for one in reversed(usable) if one.is_global}
    return tuple(sorted(public.values())), () if public else tuple(chosen[:1])


def floating_interface(
    config: NodeConfig, present: Sequence[InterfaceAddress], bound: Collection[str], record: FloatingIpRecord
) -> str:
    """Return the interface on which this host can hold a floating IP, or an empty string."""
    address, fixed = ip_address(record.address), [one for one in present if not one.is_floating]
    if not _listens(bound, record.address) or any(_is_reserved(one, record.address) for one in fixed):
        return ""
    if record.interface:
        return record.interface if any(one.interface == record.interface for one in fixed) else ""
    own = _of_host(fixed)
    found = [one for one in own if address in one.address.network]
    if config.public.floating_ip_command:
        found += [one for one in own if one.address.ip.is_global]
        found += [one for one in own if str(one.address.ip) == config.gossip.advertise]
    return found[0].interface if found else ""


def _is_reserved(one: InterfaceAddress, address: str) -> bool:
    """Return whether `address` is this one, or the network or broadcast address of its subnet."""
    network = one.address.network
    ends = (network.network_address, network.broadcast_address) if network.num_addresses > 2 else ()
    return ip_address(address) in (one.address.ip, *ends)


def _of_host(present: Sequence[InterfaceAddress]) -> list[InterfaceAddress]:
    return [one for one in present if one.interface != "lo" and not one.interface.startswith(CONTAINER_INTERFACES)]


def _listens(bound: Collection[str], address: str) -> bool:
    return address in bound or ("::" if ":" in address else "0.0.0.0") in bound  # noqa: S104 - only compared
