"""Resolve names from a snapshot. No I/O.

A service's name resolves to its service address, which outlives its replicas. But connections come from the replicas'
own addresses, and a server that admits a client by name compares the two. So while replicas are calling a container,
their service's name resolves there to the addresses that they call from.

Translating the source of connections to the service address would also make the two equal. It would break every server
that trusts its subnet or the private ranges, or that tells replicas apart by their addresses.
"""

import enum
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from node.network.dns.names import Kind, Named, NameIndex, is_internal_name, queries_for, reversed_address
from node.network.dns.snapshot import Container, DnsSnapshot, Replica, Service
from node.network.recent_calls import Call


class Unresolved(enum.Enum):
    """What to do with a name that has no address here."""

    DENY = enum.auto()
    FORWARD = enum.auto()
    NEXT_SERVER = enum.auto()
    """The caller has its own DNS servers, which follow this node in its list."""


class Answer(NamedTuple):
    """The `records` of a name: its addresses, or the host name for a reverse lookup.

    Before the client gets them, the addresses among `targets` must lead to their values in its `namespace`. An answer
    that `may_change` lacks a starting replica, which may be the one that the client asks about.
    """

    records: list[str] | Unresolved
    namespace: str = ""
    targets: Mapping[str, str] = {}
    may_change: bool = False


type ReadCalls = Callable[[Collection[str]], Sequence[Call]]
"""Returns the recent calls to some addresses."""


class _Caller(NamedTuple):
    service: Service
    replica: Replica
    container: Container


class Resolver:
    """Resolves names for the containers of one node. A `client` is the source address of a query."""

    def __init__(self, snapshot: DnsSnapshot) -> None:
        self.snapshot = snapshot

    def resolve(self, name: str, client: str, read_calls: ReadCalls, *, is_about_host: bool = True) -> Answer:
        """Return the addresses of `name`. Outside Orca's zone, only queries for an address concern services."""
        caller = self._callers.get(client)
        service = None if caller is None else caller.service
        found = next(filter(None, map(self._index.find, queries_for(name, service))), None)
        if found is None or not (is_about_host or is_internal_name(name)):
            return Answer(Unresolved.DENY if is_internal_name(name) else _outside(service))

        addresses = _addresses(found, None if caller is None else caller.replica)
        if caller is None or not addresses:
            return Answer(addresses or Unresolved.DENY)
        container = caller.container
        if addresses != [found.service.address]:
            return Answer(addresses, container.namespace, {address: address for address in addresses})

        calls = read_calls(container.addresses)
        sources = _sources(found.service, caller, calls)
        may_change = found.service.is_starting and any(call.client not in self._replicas for call in calls)
        if not sources or found.service is caller.service:
            # The replicas of one service address each other individually, so nothing is redirected for them.
            return Answer([*addresses, *sources], may_change=may_change)
        return Answer(sources, container.namespace, dict.fromkeys(sources, found.service.address), may_change)

    def resolve_address(self, name: str, client: str, read_calls: ReadCalls) -> Answer:
        """Respond to a reverse lookup of a replica in the client's networks, as Docker does for those on its host."""
        caller, address = self._callers.get(client), reversed_address(name)
        if caller is None or address is None:
            return self.resolve(name, client, read_calls, is_about_host=False)

        joined = {network.identity: network.docker_name for network in caller.service.networks}
        if address in self._replicas:
            service, replica = self._replicas[address]
            shared = next((joined[network.identity] for network in service.networks if network.identity in joined), "")
            return Answer([f"{replica.name}.{shared}"] if replica.name and shared else _outside(caller.service))

        is_calling = any(call.client == address for call in read_calls(caller.container.addresses))
        starting = (service for service in self.snapshot.services if service.is_starting)
        may_be_new = any(network.identity in joined for service in starting for network in service.networks)
        return Answer(_outside(caller.service), may_change=is_calling and may_be_new)

    def resolve_for(self, project: str, service: str, name: str) -> list[str] | None:
        """Return the addresses of `name` for a service without containers; None if it is an outside name."""
        caller = next((one for one in self.snapshot.services if (one.project, one.name) == (project, service)), None)
        found = next(filter(None, map(self._index.find, queries_for(name, caller))), None)
        if found is None:
            return [] if is_internal_name(name) else None
        return _addresses(found, None)

    def addresses_of(self, client: str) -> tuple[str, ...]:
        """Return all addresses of the container that is `client`; none if it is unknown."""
        caller = self._callers.get(client)
        return () if caller is None else caller.container.addresses

    def needs_caller(self, name: str, client: str) -> bool:
        """Return whether `client` is unknown, as a container is right after its start, and the response may differ."""
        if client in self._callers:
            return False
        if self._has_special_callers:
            return True
        if not is_internal_name(name):
            return self._index.may_be_service(name)
        found = next(filter(None, map(self._index.find, queries_for(name, None))), None)
        if found is None:
            return False
        may_be_asked_for = found.kind >= Kind.COMPOSE_REPLICA or found.service.is_starting_here
        starting = (service for service in self.snapshot.services if service.is_starting_here)
        return may_be_asked_for or any(len(service.networks) > 1 for service in starting)

    @cached_property
    def _index(self) -> NameIndex:
        return NameIndex(self.snapshot.services)

    @cached_property
    def _callers(self) -> dict[str, _Caller]:
        return {
            address: _Caller(service, replica, replica.container)
            for address, (service, replica) in self._replicas.items()
            if replica.container is not None and address in replica.container.addresses
        }

    @cached_property
    def _replicas(self) -> dict[str, tuple[Service, Replica]]:
        """The running replicas of all nodes, by each of their addresses."""
        running = [(service, replica) for service in self.snapshot.services for replica in service.replicas]
        # A container that has just stopped may have left its address to a new one.
        running.sort(key=lambda pair: not pair[1].is_stopping)
        return {address: (service, replica) for service, replica in running for address in _all_addresses(replica)}

    @cached_property
    def _has_special_callers(self) -> bool:
        return any(
            one.is_placed_here and (one.links or one.has_own_servers or one.is_isolated or one.source)
            for one in self.snapshot.services
        )


def _outside(caller: Service | None) -> Unresolved:
    """Decide about a name that is not the cluster's."""
    if caller is not None and caller.has_own_servers:
        return Unresolved.NEXT_SERVER
    return Unresolved.DENY if caller is not None and caller.is_isolated else Unresolved.FORWARD


def _all_addresses(replica: Replica) -> list[str]:
    own = () if replica.container is None else replica.container.addresses
    return [address for address in (replica.address, *own) if address]


def _sources(service: Service, called: _Caller, calls: Sequence[Call]) -> list[str]:
    """Return the addresses at which `called` sees those replicas of `service` that are calling it."""
    networks = {address: network for network, address in called.container.by_network.items()}
    sources = set()
    for call in calls:
        for replica in service.replicas:
            if replica is not called.replica and call.client in _all_addresses(replica):
                # The host gives a local client its address in the network in which it reaches the server.
                by_network = {} if replica.container is None else replica.container.by_network
                sources.add(by_network.get(networks.get(call.server, ""), call.client))
    return sorted(sources)


def _addresses(found: Named, caller: Replica | None) -> list[str]:
    service = found.service
    own = next((one for one in service.replicas if one is caller), None)
    # Servers bind to their own name. A container's own address is valid for as long as it can cache it.
    own_address = "" if own is None else _own_address(own, found.network)
    if found.kind < Kind.COMPOSE_REPLICA:
        # A service's only replica means itself, also before it is ready: MinIO looks for itself among its peers.
        is_only_backend = own is not None and own.container is not None and own.container.is_only_backend
        is_alone = service.size == 1 or is_only_backend
        return [own_address if is_alone and own_address else service.address]
    by_number = {one.number: one for one in reversed(service.replicas)}
    if own is not None:
        by_number[own.number] = own
    if found.kind is Kind.TASKS:
        return [
            address
            for _, one in sorted(by_number.items())
            if not one.is_stopping and (address := _address(one, found.network))
        ]
    if found.kind is Kind.COMPOSE_REPLICA and service.size == 1 and own is None:
        return [service.address]  # files use it as the service's name, with clients that resolve once
    replica = by_number.get(found.number)
    if replica is not None and (address := own_address if replica is own else _address(replica, found.network)):
        return [address]
    # Compose's names also serve as the service's. A replica without an address is reachable through that.
    is_service = found.kind is Kind.COMPOSE_REPLICA and (replica is not None or service.size == 1)
    return [service.address] if is_service else []


def _address(replica: Replica, network: str) -> str:
    """On its own host, a replica is reachable only at its address in the network that the caller shares."""
    return ("" if replica.container is None else replica.container.by_network.get(network, "")) or replica.address


def _own_address(replica: Replica, network: str) -> str:
    """Return an address that a local replica can bind to, if possible the one at which other hosts reach it."""
    assert replica.container is not None, "a caller is a local container"
    if replica.address in replica.container.addresses:
        return replica.address
    return replica.container.by_network.get(network, "")
