"""Load balancing: pick the target for the next request. No I/O."""

from collections.abc import Callable, Collection, Sequence

from node.proxy.limits import HOP
from node.proxy.routing.route_table import Target
from orca.model.ids import AllocationId
from orca.timing.clock_rng_ids import Rng


def pick_target(
    targets: Sequence[Target],
    in_flight: Callable[[AllocationId], int],
    rng: Rng,
    tried: Collection[AllocationId] = (),
) -> Target | None:
    """Return the less loaded of two random targets not in `tried`, or None if there are none.

    Two choices keep the longest queue near log log n without scanning all targets, and unlike least-connections they do
    not flood a new replica (Mitzenmacher, The Power of Two Choices, 2001).
    """
    candidates = [target for target in targets if target.allocation not in tried] if tried else targets
    count = len(candidates)
    if count < 2:
        return candidates[0] if candidates else None
    first = min(int(rng.random() * count), count - 1)
    other = min(int(rng.random() * (count - 1)), count - 2)
    second = other + 1 if other >= first else other
    one, two = candidates[first], candidates[second]
    return two if in_flight(two.allocation) < in_flight(one.allocation) else one


def pick_near(
    targets: Sequence[Target],
    in_flight: Callable[[AllocationId], int],
    rng: Rng,
    tried: Collection[AllocationId] = (),
) -> Target | None:
    """Like `pick_target`, but prefer nearby targets; `targets` must be sorted nearest first.

    Picks among the nearest, unless a random farther target has `HOP` fewer requests per step of distance. A request
    therefore stays on its node while that node is no busier than the rest.
    """
    candidates = [target for target in targets if target.allocation not in tried] if tried else targets
    if not candidates:
        return None
    nearest = candidates[0].distance
    near = next((place for place, one in enumerate(candidates) if one.distance > nearest), len(candidates))
    one = pick_target(candidates[:near], in_flight, rng)
    if one is None or near == len(candidates):
        return one
    two = candidates[near + min(int(rng.random() * (len(candidates) - near)), len(candidates) - near - 1)]
    is_freer = in_flight(two.allocation) + HOP * (two.distance - nearest) < in_flight(one.allocation)
    return two if is_freer else one
