"""Rank feasible nodes. Ties go to the lower ID, so plans are deterministic.

A service's allocations are placed one at a time, each on the currently best node. A placement changes only that node's
rank and its zone's count, so the nodes are sorted once and a heap holds those already chosen.
"""

import heapq
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Final

from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import AllowedNodes, Usage, check_current_usage, check_node
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from orca.model.ids import NodeId
from orca.model.nodes.placement_constraint import attribute_of, parse_constraint
from orca.model.spec.service import PlacementStrategy, ServiceSpec

type Key = tuple[float, ...]
_FREE_MIN: Final = 0.01
"""The fraction of a node that ranking always counts as free, so that full nodes still differ by their replicas."""
_OUTGOING_WEIGHT: Final = 2**-16
"""A replica that is being replaced only breaks ties, or an update could end with two new ones on one node."""


def preference_score(spec: ServiceSpec, site: NodeSnapshot) -> int:
    """Return the total weight of the placement preferences that the node satisfies."""
    total = 0
    for one in spec.placement.prefer:
        constraint = parse_constraint(one.match)
        if constraint.holds_for(attribute_of(site.facts, site.labels, constraint.attribute)):
            total += one.weight
    return total


def load_of(site: NodeSnapshot, usage: Usage) -> float:
    """Return the fraction of CPU or memory that the replicas may use, whichever is larger. It can exceed 1."""
    cpu = usage.cpu_milli_ceiling / max(1, site.facts.cpu_milli)
    memory = usage.memory_bytes_ceiling / max(1, site.facts.memory_bytes)
    return max(cpu, memory)


def _crowding(site: NodeSnapshot, usage: Usage) -> float:
    """Return the replicas per byte of free memory with one more. Reservations count if they exceed what is in use."""
    facts = site.facts
    cpu_milli, memory_bytes = max(1, facts.cpu_milli), max(1, facts.memory_bytes)
    taken = max(usage.cpu_milli / cpu_milli, usage.memory_bytes / memory_bytes, facts.memory_used_percent / 100)
    free_bytes = max(_FREE_MIN, 1 - taken) * memory_bytes

    # Limits often add up to more than any node has. As a factor, they and the use both still tell such nodes apart.
    unreserved = max(
        (usage.cpu_milli_ceiling - usage.cpu_milli) / cpu_milli,
        (usage.memory_bytes_ceiling - usage.memory_bytes) / memory_bytes,
    )
    return (usage.replicas + 1) * (1 + unreserved) / free_bytes


def choose_nodes(
    spec: ServiceSpec,
    fleet: NodeTable,
    number: int,
    bounds: AllowedNodes | None = None,
    outgoing: Iterable[NodeId] = (),
) -> list[NodeId]:
    """Choose nodes for up to `number` allocations of `spec` and reserve them in `fleet`.

    Nodes are ranked by: fewest allocations in the node's spread zone, preferences, fewest allocations on the node,
    least crowding, and having the image, which for a job comes before crowding. Bin packing goes by the zone,
    preferences, the image and the highest load. `outgoing` has the node of each replica that is being replaced.
    """
    # Take a snapshot: a node with only a planned allocation does not have the image yet.
    holders = dict(fleet.nodes_with_source(spec))
    replicas: dict[NodeId, float] = dict(fleet.replica_counts(spec.id))
    for node in outgoing:
        replicas[node] -= 1 - _OUTGOING_WEIGHT
    key = _key(spec, fleet, replicas, holders)

    def takes(place: int) -> bool:
        site = fleet.sites[place]
        return check_node(spec, site, fleet.usage(site.id), bounds) is None

    def still_takes(place: int) -> bool:
        site = fleet.sites[place]
        return check_current_usage(spec, site, fleet.usage(site.id)) is None

    ordered = sorted(filter(takes, range(len(fleet.sites))), key=key)
    label = spec.placement.spread
    if label is None:
        zones = {"": _ZoneQueue(iter(ordered), key, still_takes)}
    else:
        parts: dict[str, list[int]] = {}
        for place in ordered:
            parts.setdefault(fleet.sites[place].labels[label], []).append(place)
        zones = {zone: _ZoneQueue(iter(places), key, still_takes) for zone, places in parts.items()}
    counts = dict.fromkeys(zones, 0.0)
    if label is not None:
        for node, count in replicas.items():
            zone = fleet.sites[fleet.index[node]].labels.get(label) if node in fleet.index else None
            if zone in counts:
                counts[zone] += count
    heads = [(counts[zone], head, zone) for zone, stream in zones.items() if (head := stream.head()) is not None]
    heapq.heapify(heads)
    chosen: list[NodeId] = []
    add = fleet.adder(spec)
    while heads and len(chosen) < number:
        count, _, zone = heapq.heappop(heads)
        stream = zones[zone]
        node = fleet.sites[stream.take()].id
        add(node, 1)
        replicas[node] = replicas.get(node, 0) + 1
        chosen.append(node)
        stream.put_back()
        if (head := stream.head()) is not None:
            heapq.heappush(heads, (count + 1, head, zone))
    return chosen


def _key(
    spec: ServiceSpec, fleet: NodeTable, replicas: Mapping[NodeId, float], holders: Collection[NodeId]
) -> Callable[[int], Key]:
    packs = spec.placement.strategy is PlacementStrategy.BIN_PACK
    sites, prefers, is_job = fleet.sites, bool(spec.placement.prefer), spec.is_job

    def key(place: int) -> Key:
        site = sites[place]
        liked = preference_score(spec, site) if prefers else 0
        fetches = site.id not in holders
        usage = fleet.usage(site.id)
        if packs:
            return (-liked, fetches, -load_of(site, usage), place)
        return (-liked, replicas.get(site.id, 0), is_job and fetches, _crowding(site, usage), fetches, place)

    return key


class _ZoneQueue:
    """The nodes of one zone, best first: merges the initial order with a heap of nodes already chosen."""

    def __init__(self, ordered: Iterator[int], key: Callable[[int], Key], takes: Callable[[int], bool]) -> None:
        self._ordered = ordered
        self._key = key
        self._takes = takes
        self._fresh: tuple[Key, int] | None = None
        self._again: list[tuple[Key, int]] = []
        self._taken = -1
        self._next()

    def _next(self) -> None:
        place = next((one for one in self._ordered if self._takes(one)), None)
        self._fresh = None if place is None else (self._key(place), place)

    def head(self) -> Key | None:
        """Return the rank of the best node, or None if none is left."""
        best = self._best()
        while best is not None and best is not self._fresh and not self._takes(best[1]):
            heapq.heappop(self._again)
            best = self._best()
        return None if best is None else best[0]

    def _best(self) -> tuple[Key, int] | None:
        if not self._again:
            return self._fresh
        return self._again[0] if self._fresh is None else min(self._again[0], self._fresh)

    def take(self) -> int:
        """Remove and return the best node. Call `put_back` after reserving its allocation."""
        best = self._best()
        assert best is not None, "no node left"
        self._taken = best[1]
        if best is self._fresh:
            self._next()
        else:
            heapq.heappop(self._again)
        return self._taken

    def put_back(self) -> None:
        """Reinsert the last node taken, with its new rank."""
        heapq.heappush(self._again, (self._key(self._taken), self._taken))
