"""Find the domains of projects that fail over whose DNS records lead only to this node."""

import socket
from collections.abc import Collection
from contextlib import suppress
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.tables.services import asks_for_failover
from node.cluster.setup import ClusterServices
from node.ingress.local_ingress import LocalIngress

RECHECK_S: Final = 300.0
LOOKUP_S: Final = 5.0
PAUSE_S: Final = 1.0
"""A deploy changes the state many times."""


async def watch_sole_domains(cluster: ClusterServices, local: LocalIngress) -> None:
    """Publish those domains in this node's facts, until cancelled."""
    decided = cluster.changes.decided
    while True:
        domains = _domains(cluster.replica.state)
        own = {*local.facts.addresses, *local.facts.private_addresses} - cluster.replica.state.floating_ips.keys()
        local.update(sole_domains=await leading_only_to(own, domains))

        with trio.move_on_after(RECHECK_S):
            while _domains(cluster.replica.state) == domains:
                await decided.wait(decided.count)
                await trio.sleep(PAUSE_S)


async def leading_only_to(addresses: Collection[str], domains: Collection[str]) -> tuple[str, ...]:
    """Return the `domains` that resolve to some of `addresses`, and to no other."""
    if not addresses:
        return ()
    found = []
    for domain in sorted(domains):
        with trio.move_on_after(LOOKUP_S), suppress(OSError, UnicodeError):
            answers = await trio.socket.getaddrinfo(domain, None, type=socket.SOCK_STREAM)
            if all(answer[4][0] in addresses for answer in answers):
                found.append(domain)
    return tuple(found)


def _domains(state: ClusterState) -> set[str]:
    specs = (record.spec for record in state.service_table.where(asks_for_failover) if record.spec.fails_over)
    return {route.domain for spec in specs for route in spec.routes if route.domain and "*" not in route.domain}
