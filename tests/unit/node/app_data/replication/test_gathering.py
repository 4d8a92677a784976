"""How long a round waits for more tickets."""

import math

import pytest

from node.app_data.replication.gathering import GAP_S_MAX, GAPS_MAX, Gathering


def after_a_round(tickets, took_s=0.004):
    """Return the state at the time 0, when a round has released so many writers."""
    gathering = Gathering()
    for _ in range(tickets):
        gathering.on_ticket(-took_s)
    gathering.on_round_begun(-took_s)
    gathering.on_writes_confirmed(0.0)
    return gathering


@pytest.mark.parametrize("clients", [1, 2, 16])
def test_round_begins_as_soon_as_the_released_clients_are_back(clients):
    gathering = after_a_round(clients)
    for _ in range(clients - 1):
        gathering.on_ticket(0.001)
        assert gathering.ends_at() == pytest.approx(0.005)
    gathering.on_ticket(0.001)
    assert gathering.ends_at() == -math.inf


def test_clients_that_missed_a_round_are_expected_too():
    gathering = Gathering()
    gathering.on_ticket(0.0)
    gathering.on_round_begun(0.0)
    gathering.on_ticket(0.001)
    gathering.on_writes_confirmed(0.004)
    assert gathering.ends_at() == pytest.approx(0.008)


def test_wait_is_bounded_however_slowly_the_tickets_trickle_in():
    gathering = after_a_round(1000, took_s=5.0)
    for step in range(100):
        gathering.on_ticket(step * GAP_S_MAX / 2)
    assert gathering.ends_at() == pytest.approx(GAPS_MAX * GAP_S_MAX)


def test_first_write_after_a_pause_does_not_wait():
    gathering = after_a_round(16)
    gathering.on_ticket(1.0)
    assert gathering.ends_at() == -math.inf
