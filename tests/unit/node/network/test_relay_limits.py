"""One busy service does not lock the others out of the relay."""

from node.network.relay_limits import PER_PEER, RelayLimits


def fill(limits, node, service):
    count = 0
    while limits.acquire(node, service):
        count += 1
    return count


def test_service_leaves_room_for_other_services_and_other_nodes():
    limits = RelayLimits("n-a")
    greedy, second = fill(limits, "n-b", "shop/db"), fill(limits, "n-b", "shop/cache")
    assert greedy == 800
    assert second > 80
    assert greedy + second + fill(limits, "n-b", "blog/db") <= PER_PEER
    assert fill(limits, "n-c", "shop/db") == greedy


def test_closed_connections_free_their_slots():
    limits = RelayLimits("n-a")
    count = fill(limits, "n-b", "shop/db")
    for _ in range(count):
        limits.release("n-b", "shop/db")
    assert fill(limits, "n-b", "shop/db") == count
