"""Resolve names from a snapshot. No I/O."""

import enum
from functools import cached_property
from typing import NamedTuple

from node.network.dns.names import Kind, Named, NameIndex, is_internal_name, queries_for
from node.network.dns.snapshot import DnsSnapshot, Replica, Service


class Unresolved(enum.Enum):
    """What to do with a name that has no address here."""

    DENY = enum.auto()
    FORWARD = enum.auto()
    NEXT_SERVER = enum.auto()
    """The caller has its own DNS servers, which follow this node in its list."""


class _Caller(NamedTuple):
    service: Service
    replica: Replica


class Resolver:
    """Resolves names for the containers of one node. A `client` is the source address of a query."""

    def __init__(self, snapshot: DnsSnapshot) -> None:
        self.snapshot = snapshot

    def resolve(self, name: str, client: str, *, is_about_host: bool = True) -> list[str] | Unresolved:
        """Return the addresses of `name`. Outside Orca's zone, only queries for an address concern services."""
        service, replica = self._callers.get(client, (None, None))
        found = next(filter(None, map(self._index.find, queries_for(name, service))), None)
        if found is not None and (is_about_host or is_internal_name(name)):
            return _addresses(found, replica) or Unresolved.DENY
        if is_internal_name(name):
            return Unresolved.DENY
        if service is not None and service.has_own_servers:
            return Unresolved.NEXT_SERVER
        return Unresolved.DENY if service is not None and service.is_isolated else Unresolved.FORWARD

    def resolve_for(self, project: str, service: str, name: str) -> list[str] | None:
        """Return the addresses of `name` for a service without containers; None if it is an outside name."""
        caller = next((one for one in self.snapshot.services if (one.project, one.name) == (project, service)), None)
        found = next(filter(None, map(self._index.find, queries_for(name, caller))), None)
        if found is None:
            return [] if is_internal_name(name) else None
        return _addresses(found, None)

    def needs_caller(self, name: str, client: str) -> bool:
        """Return whether `client` is unknown, as a container is right after its start, and the response may differ."""
        if client in self._callers:
            return False
        if self._has_special_callers:
            return True
        if not is_internal_name(name):
            return self._index.may_be_service(name)
        found = next(filter(None, map(self._index.find, queries_for(name, None))), None)
        # It may be the replica that it asks for.
        return found is not None and (found.kind >= Kind.COMPOSE_REPLICA or found.service.is_starting_here)

    @cached_property
    def _index(self) -> NameIndex:
        return NameIndex(self.snapshot.services)

    @cached_property
    def _callers(self) -> dict[str, _Caller]:
        local = [_Caller(service, one) for service in self.snapshot.services for one in service.replicas]
        # A container that has just stopped may have left its address to a new one.
        local.sort(key=lambda caller: not caller.replica.is_stopping)
        return {
            address: caller
            for caller in local
            if caller.replica.container is not None
            for address in caller.replica.container.addresses
        }

    @cached_property
    def _has_special_callers(self) -> bool:
        return any(
            one.is_placed_here and (one.links or one.has_own_servers or one.is_isolated or one.source)
            for one in self.snapshot.services
        )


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
