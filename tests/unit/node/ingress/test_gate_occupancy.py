"""One project cannot take all of a gate's connections."""

from node.ingress.gate.messages import Load
from node.ingress.gate.occupancy import Occupancy


def test_project_leaves_room_for_others_with_any_number_of_services():
    occupancy = Occupancy(900)
    admitted = sum(occupancy.admit(f"fleet/broker{number % 5}") for number in range(2000))
    assert (admitted, occupancy.is_crowded, occupancy.admit("shop/web")) == (800, True, True)


def test_connection_between_two_reports_counts_as_use_once():
    occupancy = Occupancy(10)
    occupancy.admit("shop/web")
    occupancy.on_connected("a1")
    occupancy.release("shop/web", "a1")
    assert [occupancy.take_load(), occupancy.take_load()] == [Load(used=frozenset({"shop/web"})), Load()]
