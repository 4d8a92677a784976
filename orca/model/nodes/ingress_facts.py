"""The facts about a node's ingress that decide whether clients are sent to it."""

from ipaddress import ip_address

import msgspec


def host_address(text: str) -> str | None:
    """Return the canonical form of an IP address at which a host can be reached from other networks, or None."""
    try:
        one = ip_address(text)
    except ValueError:
        return None
    is_special = one.is_loopback or one.is_link_local or one.is_multicast or one.is_reserved or one.packed[0] == 0
    return None if is_special or "%" in text else str(one)


class IngressFacts(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`addresses` are public or configured; `private_addresses` are used only in zones that allow them.

    `listen_problem` says why clients cannot connect, and `route_problem` why some requests would fail. `floating` lists
    the floating IPs that the node can hold, and `floating_problems` says why it recently failed to take one.
    `sole_domains` belong to projects that fail over, but resolve only to this node.
    """

    addresses: tuple[str, ...] = ()
    private_addresses: tuple[str, ...] = ()
    listen_problem: str = ""
    route_problem: str = ""
    is_stopping: bool = False
    has_dns_extra: bool = True
    floating: tuple[str, ...] = ()
    floating_held: tuple[str, ...] = ()
    floating_problems: dict[str, str] = {}
    sole_domains: tuple[str, ...] = ()
