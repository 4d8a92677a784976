"""Virtual addresses of services. No I/O.

Addresses come from 198.18.0.0/15, which RFC 2544 reserves for benchmarking, so real networks do not use them.
"""

import hashlib
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Address, IPv4Network
from typing import Final

import msgspec

from consensus.state.cluster import ServiceRecord
from orca.model.ids import ServiceId
from orca.model.units import WallMs

_ALL: Final = IPv4Network("198.18.0.0/15")
_OTHERS_PREFIX: Final = 22
_OWN_PLACES: Final = 16
"""Addresses at the start of a range that are reserved for the node."""


def range_of(port_offset: int) -> IPv4Network:
    """Return a node's address range: the first half, or a slice of the second half for a nonzero offset."""
    if port_offset == 0:
        return IPv4Network((int(_ALL.network_address), _ALL.prefixlen + 1))
    size = 2 ** (32 - _OTHERS_PREFIX)
    middle = int(_ALL.network_address) + _ALL.num_addresses // 2
    return IPv4Network((middle + port_offset * size % (_ALL.num_addresses // 2), _OTHERS_PREFIX))


class Reservation(msgspec.Struct, frozen=True):
    """The address of a service whose hashed address was taken."""

    address: IPv4Address
    service: ServiceId
    created_at_ms: WallMs


class AddressBook:
    """Assigns each service an address in `own` for as long as the service exists.

    The address is a hash of the service and its creation time. Running containers have cached it, so the hash must
    never change. On a collision the younger service gets the next free address, which only a reservation can restore.
    """

    def __init__(self, own: IPv4Network, reservations: Iterable[Reservation] = ()) -> None:
        self._own = own
        self._first = own.network_address + _OWN_PLACES
        self._places = own.num_addresses - _OWN_PLACES - 1
        self._reservations = tuple(reservations)
        self._addresses = {(one.service, one.created_at_ms): one.address for one in self._reservations}
        self._holders = {address: key for key, address in self._addresses.items()}

    @property
    def node(self) -> IPv4Address:
        """The address of the node itself."""
        return self._own.network_address + 1

    def address_of(self, services: Mapping[ServiceId, ServiceRecord], record: ServiceRecord) -> IPv4Address:
        """Return the virtual address of `record`, which is one of `services`."""
        key = (record.id, record.created_at_ms)
        if key not in self._addresses:
            self._assign(services)
        return self._addresses[key]

    def service_at(self, services: Mapping[ServiceId, ServiceRecord], address: IPv4Address) -> ServiceRecord | None:
        """Return the service at `address`, even if its name was not looked up since this node started."""
        holder = self._holders.get(address)
        if holder is None or not _is_there(services, holder):
            self._assign(services)
            holder = self._holders.get(address)
        return None if holder is None else services[holder[0]]

    def reservations(self, services: Mapping[ServiceId, ServiceRecord]) -> tuple[Reservation, ...]:
        """Return the assignments that the next daemon could not compute."""
        self._assign(services)
        return self._reservations

    def _assign(self, services: Mapping[ServiceId, ServiceRecord]) -> None:
        keys = {(record.id, record.created_at_ms) for record in services.values()}
        if keys == self._addresses.keys():
            return
        self._addresses = {key: address for key, address in self._addresses.items() if key in keys}
        self._holders = {address: key for key, address in self._addresses.items()}
        self._reservations = tuple(one for one in self._reservations if (one.service, one.created_at_ms) in keys)
        for key in sorted(keys - self._addresses.keys(), key=lambda one: (one[1], one[0])):
            place = int.from_bytes(hashlib.blake2b(f"{key[0]} {key[1]}".encode(), digest_size=8).digest())
            hashed = self._first + place % self._places
            following = (self._first + (place + step) % self._places for step in range(self._places))
            address = next((one for one in following if one not in self._holders), hashed)
            self._addresses[key], self._holders[address] = address, key
            if address != hashed:
                self._reservations += (Reservation(address, *key),)


def _is_there(services: Mapping[ServiceId, ServiceRecord], holder: tuple[ServiceId, WallMs]) -> bool:
    record = services.get(holder[0])
    return record is not None and record.created_at_ms == holder[1]
