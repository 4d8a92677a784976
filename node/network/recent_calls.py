"""The kernel's record of which containers are calling a container of this host. No I/O.

A rule with iptables' match `hashlimit` keeps an entry for each pair of addresses, and limits nothing. Reading those few
entries takes microseconds, while listing the tracked connections would delay every lookup by milliseconds.
"""

from collections.abc import Collection
from ipaddress import IPv4Address
from typing import Final, NamedTuple

KEPT_MS: Final = 10_000
"""A server checks its client soon after the client has sent something."""


class Call(NamedTuple):
    """Packets on a connection that `client` has opened. `client` is its address before this host translates it."""

    client: str
    server: str


def recording_match(node: IPv4Address | str) -> str:
    """Return the match that records packets for the node with the address `node`."""
    return (
        f"-m hashlimit --hashlimit-name {_table_name(node)} --hashlimit-mode srcip,dstip --hashlimit-upto 1/second "
        f"--hashlimit-htable-expire {KEPT_MS} --hashlimit-htable-size 256 --hashlimit-htable-max 16384"
    )


def table_path(node: str) -> str:
    """Return the file in which the kernel lists the entries of the node with the address `node`."""
    return f"/proc/net/ipt_hashlimit/{_table_name(node)}"


def calls_to(servers: Collection[str], listing: str) -> list[Call]:
    """Return the calls to the addresses `servers` in the `listing` of that file."""
    calls: list[Call] = []
    for server in servers:
        # An entry reads `SECONDS CLIENT:0->SERVER:0 CREDIT...`.
        *before_matches, _ = listing.split(f":0->{server}:0 ")
        calls += (Call(text.rpartition(" ")[2], server) for text in before_matches)
    return calls


def _table_name(node: IPv4Address | str) -> str:
    return f"orca-{int(IPv4Address(node)):08x}"
