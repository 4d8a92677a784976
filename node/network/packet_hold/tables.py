"""Replace the rules of nftables tables in one transaction (linux/netfilter/nf_tables.h). Blocking."""

import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from node.network import netlink
from node.network.netlink import attribute, nested

BUFFER_BYTES: Final = 32 * 2**20
"""A transaction must be sent at once."""
_SUBSYSTEM: Final = 10
_NEW_TABLE: Final = 0xA00
_DELETE_TABLE: Final = 0xA02
_NEW_CHAIN: Final = 0xA03
_GET_CHAINS: Final = 0xA04
_DELETE_CHAIN: Final = 0xA05
_NEW_RULE: Final = 0xA06
_DELETE_RULES: Final = 0xA08
_GET_GENERATION: Final = 0xA10
_BEGIN: Final = netlink.message(16, resource=_SUBSYSTEM)
_END: Final = netlink.message(17, resource=_SUBSYSTEM)
_OWNED: Final = 2


class Hook(NamedTuple):
    """Where packets enter a chain."""

    number: int
    priority: int


class Chain(NamedTuple):
    """A list of rules; see `expressions`."""

    rules: Sequence[bytes]
    hook: Hook | None = None


class Table(NamedTuple):
    """One that `is_owned` can be changed only through the socket that has created it, and ends with that socket."""

    family: socket.AddressFamily
    name: str
    is_owned: bool


def write_tables(owner: socket.socket, tables: Mapping[Table, Mapping[str, Chain]]) -> None:
    """Give the `tables` exactly these chains. Raises OSError, and has then changed nothing."""
    messages: list[bytes] = []
    for table, chains in tables.items():
        messages += _replacement(table, chains, _chain_names(owner, table))
    _commit(owner, messages, next(iter(tables)))


def delete_tables(owner: socket.socket, tables: Iterable[Table]) -> None:
    """Delete those of `tables` that exist. Raises OSError."""
    for table in tables:
        if _chain_names(owner, table):
            deletion = netlink.message(_DELETE_TABLE, attribute(1, table.name), family=table.family, flags=netlink.ACK)
            list(netlink.request(owner, _BEGIN + deletion + _END))


def read_generation(owner: socket.socket) -> int:
    """Return a number that changes whenever any program changes any table. Raises OSError."""
    (response,) = netlink.request(owner, netlink.message(_GET_GENERATION, flags=netlink.ACK))
    return int.from_bytes(netlink.find_attribute(response, 1))


def _replacement(table: Table, chains: Mapping[str, Chain], present: set[str]) -> Iterator[bytes]:
    """The chains stay, because the kernel drops the packets of all queues when a hooked chain is deleted."""
    message = partial(netlink.message, family=table.family)
    in_table = attribute(1, table.name)
    yield _creation(table)
    yield message(_DELETE_RULES, in_table)
    for name in present - chains.keys():
        yield message(_DELETE_CHAIN, in_table + attribute(3, name))

    for name, chain in chains.items():
        attributes = in_table + attribute(3, name)
        if chain.hook is not None:
            attributes += nested(4, attribute(1, chain.hook.number), attribute(2, chain.hook.priority))
        yield message(_NEW_CHAIN, attributes, flags=netlink.CREATE)

    for name, chain in chains.items():
        for rule in chain.rules:
            attributes = in_table + attribute(2, name) + nested(4, rule)
            yield message(_NEW_RULE, attributes, flags=netlink.CREATE | netlink.APPEND)


def _creation(table: Table, flags: int = 0) -> bytes:
    attributes = attribute(1, table.name) + attribute(2, _OWNED if table.is_owned else 0)
    return netlink.message(_NEW_TABLE, attributes, family=table.family, flags=netlink.CREATE | flags)


def _commit(owner: socket.socket, messages: Sequence[bytes], table: Table) -> None:
    """The kernel reports errors in order. So only a last message, which changes nothing, is acknowledged."""
    transaction = b"".join((_BEGIN, *messages, _creation(table, netlink.ACK), _END))
    list(netlink.request(owner, transaction))


def _chain_names(owner: socket.socket, table: Table) -> set[str]:
    names = set()
    for chain in netlink.request(owner, netlink.message(_GET_CHAINS, family=table.family, flags=netlink.DUMP)):
        if netlink.find_attribute(chain, 1).rstrip(b"\0") == table.name.encode():
            names.add(netlink.find_attribute(chain, 3).rstrip(b"\0").decode())
    return names
