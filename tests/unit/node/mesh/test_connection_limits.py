"""Limits on unauthenticated connections, on virtual time."""

from node.mesh.connection_limits import ADDRESSES_MAX, AddressRates, PendingConnections
from orca.model.units import Instant


def test_one_address_does_not_consume_the_budget_of_another() -> None:
    rates = AddressRates(1, 2)
    assert [rates.take("a", Instant(0)) for _ in range(3)] == [True, True, False]
    assert rates.take("b", Instant(0))


def test_million_addresses_are_not_all_remembered() -> None:
    rates = AddressRates(1, 1)
    for number in range(2 * ADDRESSES_MAX):
        rates.take(str(number), Instant(0))
    assert len(rates) == ADDRESSES_MAX


def test_eviction_picks_the_oldest_connection_of_the_busiest_address() -> None:
    room: PendingConnections[str] = PendingConnections(4)
    assert [room.enter("honest", "h1"), *(room.enter("crowd", f"c{number}") for number in range(3))] == [None] * 4
    assert room.enter("honest", "h2") == "c0"
    assert room.enter("crowd", "c4") == "c1"
    assert len(room) == 4


def test_closed_or_evicted_connection_leaves_no_state() -> None:
    room: PendingConnections[str] = PendingConnections(1)
    room.enter("a", "first")
    assert room.enter("b", "second") == "first"
    room.leave("a", "first")
    room.leave("b", "second")
    assert len(room) == 0
    assert room.enter("c", "third") is None
