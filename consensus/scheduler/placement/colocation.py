"""Choose the node for a group of services (`service_groups`), or for one with a home (`queries.services.host_ties`).

In order of precedence, a group runs where its data and devices are, at a member's home, where most of its members
already run, or on a node that has room for all of them. While the node with the data is down, the members without any
fail over together. A group whose data or explicit placement is already split over nodes is left as it is.
"""

import copy
from collections.abc import Mapping
from functools import cached_property
from typing import Final

import msgspec
from msgspec.structs import replace

from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import (
    AllowedNodes,
    Usage,
    check_availability,
    check_node,
    check_static_fit,
    published_ports,
)
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.scheduler.placement.service_groups import Group
from consensus.scheduler.placement.volumes import volume_bounds
from consensus.state.cluster import ClusterState
from consensus.state.queries.services.host_ties import has_explicit_placement, home_of, host_tie
from orca.model.ids import NodeId
from orca.model.replicas.allocation import Allocation
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes, pinned_volumes

STABLE_MS: Final = 45_000
"""Time without a fault after which running replicas move to a node."""


class _Options(msgspec.Struct, frozen=True):
    """The working `sites` that suit a whole group, its `homes`, and the nodes with its data that are `down`."""

    sites: list[NodeSnapshot]
    homes: list[NodeId]
    down: frozenset[NodeId]


class Colocation:
    """Valid for one plan. It sees the placements that the plan adds to `fleet`."""

    def __init__(
        self, state: ClusterState, fleet: NodeTable, stable_since: Mapping[NodeId, WallMs], now_ms: WallMs
    ) -> None:
        self._state = state
        self._fleet = fleet
        self._stable_since = stable_since
        self._now_ms = now_ms
        self._options: dict[tuple[int, ...], _Options] = {}

    def applies_to(self, spec: ServiceSpec) -> bool:
        """Return whether `spec` has a group or a home."""
        return len(self._fleet.groups.of(spec)) > 1 or home_of(self._state, spec) is not None

    def is_stable(self, node: NodeId) -> bool:
        """Return whether `node` has been working for `STABLE_MS`."""
        return self._now_ms - self._stable_since.get(node, self._now_ms) >= STABLE_MS

    def next_stable_at_ms(self) -> WallMs | None:
        """Return when the next node becomes stable."""
        times = (WallMs(since + STABLE_MS) for since in self._stable_since.values())
        return min((at_ms for at_ms in times if at_ms > self._now_ms), default=None)

    def anchor(self, spec: ServiceSpec) -> NodeId | None:
        """Return the one working node on which `spec` belongs now, if there is one."""
        nodes = self._best_nodes(spec, self._fleet.groups.of(spec)) if self.applies_to(spec) else []
        return nodes[0] if len(nodes) == 1 else None

    def may_move(self, spec: ServiceSpec, one: Allocation) -> bool:
        """Return whether a healthy replica may be replaced to improve its placement. No upgrade must cause that."""
        is_recent = one.created_at_ms >= self._state.settings.upgraded_at_ms
        return spec.placement.rebalance and is_recent and not self._is_upgrading

    @cached_property
    def _is_upgrading(self) -> bool:
        releases = {(one.schema, one.release) for one in self._state.nodes.values()}
        return len(releases) > 1

    def return_target(self, spec: ServiceSpec, one: Allocation) -> NodeId | None:
        """Return the node to which a running replica should move now, to be at home or with its group."""
        fleet, target = self._fleet, self.anchor(spec)
        if target is None or target == one.node or not (follows_group(spec, one.slot) and self.may_move(spec, one)):
            return None
        if one.node not in fleet.by_id or check_availability(spec, fleet.by_id[one.node]):
            return None  # its node may only be restarting
        usage, placed = fleet.usage(target), self._state.allocation_table.of_service(one.service).values()
        successor = (target, one.slot, one.template, one.desired)
        has_arrived = any((other.node, other.slot, other.template, other.desired) == successor for other in placed)
        is_open = has_arrived or not check_node(spec, fleet.by_id[target], usage, self.bounds(spec, one.slot))
        return target if is_open else None

    def bounds(self, spec: ServiceSpec, slot: int) -> AllowedNodes | None:
        """Return the nodes on which replica `slot` may start, or None for any. Its own data always comes first."""
        data = volume_bounds(self._state, spec, slot)
        wanted = self._wanted(spec) if follows_group(spec, slot) else None
        if data is None or wanted is None:
            return data or wanted
        common = data.nodes & wanted.nodes
        return AllowedNodes(common, wanted.reason, data.ignores_cordon) if common and common != data.nodes else data

    def _wanted(self, spec: ServiceSpec) -> AllowedNodes | None:
        members, home, tie = self._fleet.groups.of(spec), home_of(self._state, spec), host_tie(spec)
        if home is not None and tie is not None and (tie.is_strict or len(members) == 1):
            if home not in self._state.nodes:
                advice = "deploy through the node that replaces it"
                return AllowedNodes(frozenset(), f"is not the removed node where the service {tie.reason}: {advice}")
            reason = f"is not {self._state.nodes[home].name}, where the service {tie.reason}"
            is_free = home in self._fleet.by_id and self._has_room(spec, members, home)
            return self._only(home, reason) if tie.is_strict or is_free else None
        if len(members) == 1:
            return None
        others = [one.name for one in members if one.name != spec.name]
        reason = f"cannot run it together with {', '.join(others[:3])}{' and others' if others[3:] else ''}"
        if pinned_volumes(spec) and (down := self._options_of(members).down):
            return AllowedNodes(down, reason)  # new data elsewhere would split the group for good
        nodes = self._best_nodes(spec, members)
        if len(nodes) == 1 and self._count(members, nodes[0]):
            return self._only(nodes[0], reason)
        return AllowedNodes(frozenset(nodes), reason) if nodes else None

    def _only(self, node: NodeId, reason: str) -> AllowedNodes:
        """Allow one node even if it is cordoned: an update would otherwise stop a replica and start none."""
        site = self._fleet.by_id.get(node)
        return AllowedNodes(frozenset({node}), reason, ignores_cordon=site is not None and not site.is_draining)

    def _best_nodes(self, spec: ServiceSpec, members: Group) -> list[NodeId]:
        options = self._options_of(members)
        present = {site.id: self._count(members, site.id) for site in options.sites}
        is_running = any(present.values())
        for home in (one for one in options.homes if one in present):
            if present[home] or ((self.is_stable(home) or not is_running) and self._has_room(spec, members, home)):
                return [home]
        if is_running:
            return [max(present, key=present.__getitem__)]
        return [node for node in present if self._has_room(spec, members, node)] or list(present)

    def _count(self, members: Group, node: NodeId) -> int:
        """Return the number of members that run on `node`, or that this plan has placed there."""
        running = self._fleet.usage(node).replicas_by_service
        return sum(one.id in running for one in members)

    def _has_room(self, spec: ServiceSpec, members: Group, node: NodeId) -> bool:
        usage = self._lasting_usage(node)
        for one in (one for one in members if one is spec or not one.is_job):
            if check_node(replace(one, placement=replace(one.placement, beside=())), self._fleet.by_id[node], usage):
                return False
            usage.add(one)
        return True

    def _lasting_usage(self, node: NodeId) -> Usage:
        """Return the reservations on `node` without those of removed services, which are worth waiting for."""
        usage = copy.deepcopy(self._fleet.usage(node))
        for service in self._state.removed.keys() - self._state.services.keys():
            self._fleet.subtract(usage, service, node)
        return usage

    def _options_of(self, members: Group) -> _Options:
        key = tuple(map(id, members))
        if key not in self._options:
            stopped = {one.id for one in members if self._state.services[one.id].is_stopped}
            self._options[key] = self._find_options([one for one in members if one.id not in stopped])
        return self._options[key]

    def _find_options(self, members: list[ServiceSpec]) -> _Options:
        required = frozenset((*self._state.nodes, *self._fleet.by_id))
        homes = []
        for one in members:
            data, home, tie = volume_bounds(self._state, one, 0), home_of(self._state, one), host_tie(one)
            if data is not None and data.nodes:
                required &= data.nodes
            if home is not None and tie is not None and (data is None or home in data.nodes):
                homes.append(home)
                required &= {home} if tie.is_strict else required
        sites = [site for site in self._fleet.sites if not any(check_availability(one, site) for one in members)]
        is_down = bool(required) and all(site.id not in required for site in sites)
        sites = [site for site in sites if is_down or site.id in required]
        sites = [site for site in sites if not any(check_static_fit(one, site) for one in members)]
        staying = [site for site in sites if not site.is_draining]
        return _Options(staying or sites, homes, required if is_down else frozenset())


def follows_group(spec: ServiceSpec, slot: int) -> bool:
    """Return whether replica `slot` goes where its group is. Further replicas do unless they need their own nodes."""
    wanted = spec.placement
    if wanted.beside:
        return False  # it follows those services, wherever they are
    is_apart = wanted.spread or wanted.copies_per_node_max or has_explicit_placement(spec)
    return slot == 0 or spec.replicas <= 1 or not (is_apart or local_volumes(spec) or published_ports(spec))
