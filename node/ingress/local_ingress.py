"""Check this node's ingress and publish the result, from which DNS records and floating IPs follow."""

import os
from contextlib import suppress
from importlib.util import find_spec
from ipaddress import ip_address
from typing import Any, Final

import trio
from msgspec.structs import replace

from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.ingress.address_detection import dns_addresses, floating_interface
from node.ingress.interface_addresses import InterfaceAddress, list_addresses
from node.ingress.route_builder import is_served
from node.ingress.route_publisher import RoutePublisher
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.rpc import ask_all, exchange
from node.mesh.stream_purpose import Purpose
from node.proxy.ingress_startup import IngressListeners
from orca.model.ids import NodeId
from orca.model.nodes.ingress_facts import IngressFacts

CHECK_S: Final = 2.0
FAILED_CHECKS: Final = 4
"""Outlasts failure detection, so that a dead peer is not taken for a fault of this node."""


class LocalIngress:
    """`floating_interfaces` has the interface for each floating IP that this node can hold."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, routes: RoutePublisher) -> None:
        self._context = context
        self._cluster = cluster
        self._routes = routes
        self._bound: list[str] = []
        self._present: list[InterfaceAddress] = []
        self.facts = IngressFacts(has_dns_extra=all(map(find_spec, ("botocore", "dns", "lexicon"))))
        self.floating_interfaces: dict[str, str] = {}
        self.is_reloading = False

    def listening(self, ports: IngressListeners) -> None:
        """Publish the facts about `ports`. Configured addresses may lead to any local port."""
        self._bound = [one.socket.getsockname()[0] for one in ports.listeners]
        offset = self._context.config.port_offset
        self._routes.set_ingress_ports({view.scheme: view.port - offset for view in ports.views})
        if self._context.config.public.addresses is None:
            is_local = all(ip_address(one).is_loopback for one in self._bound)
            notes = "; ".join(one.note for one in ports.views if one.note)
            self.facts = replace(
                self.facts, listen_problem="its ingress listens only on loopback" if is_local else notes
            )
        self.refresh()

    def refresh(self) -> None:
        """Read the host's addresses again."""
        config, floating = self._context.config, self._cluster.replica.state.floating_ips
        with suppress(OSError):  # keep the last ones
            self._present = list_addresses()
        self.floating_interfaces = {
            address: interface
            for address, record in floating.items()
            if os.geteuid() == 0 and (interface := floating_interface(config, self._present, self._bound, record))
        }
        public, private = dns_addresses(config, self._present, self._bound)
        self.update(addresses=public, private_addresses=private, floating=tuple(self.floating_interfaces))

    def update(self, **changes: Any) -> None:
        """Publish the facts if they change."""
        self.facts = replace(self.facts, **changes)
        if self.facts != self._cluster.local_node.facts.ingress:
            self._cluster.local_node.update(ingress=self.facts)

    def set_floating_held(self, address: str, *, is_held: bool) -> None:
        """Publish whether a floating IP reaches this node."""
        others = set(self.facts.floating_held) - {address}
        self.update(floating_held=tuple(sorted(others | {address} if is_held else others)))

    def set_floating_problem(self, address: str, problem: str) -> None:
        """Publish or clear the reason that this node failed to take a floating IP."""
        problems = {**self.facts.floating_problems, address: problem}
        self.update(floating_problems={one: text for one, text in problems.items() if text})

    async def run(self) -> None:
        """Repeat the checks while the cluster manages an address."""
        decided, failures = self._cluster.changes.decided, 0
        while True:
            state = self._cluster.replica.state
            if not (state.dns_zones or state.floating_ips):
                self.update(route_problem="")
                await decided.wait(decided.count)
                continue
            next_at = trio.current_time() + CHECK_S
            self.refresh()
            unreachable = await self._unreachable_nodes()
            failures = failures + 1 if unreachable else 0
            problem = f"it cannot reach the replicas on {', '.join(unreachable[:3])}"
            self.update(route_problem=problem if failures >= FAILED_CHECKS else "")
            await trio.sleep_until(next_at)

    async def serve_probe(self, _peer: NodeId, frames: FrameStream) -> None:
        """Confirm that the mesh works."""
        await frames.send((b"\x01",))

    async def _unreachable_nodes(self) -> list[str]:
        """Name the live nodes with ready replicas of a service that this node cannot reach at all."""
        state, observed = self._cluster.replica.state, self._context.observed
        reached, needs = {self._context.identity.node}, set[frozenset[NodeId]]()
        for service, record in state.services.items():
            placed = state.allocation_table.of_service(service) if is_served(record) else ()
            statuses = (observed.statuses[one] for one in placed if one in observed.statuses)
            ready = [one for one in statuses if one.is_ready and one.node in observed.nodes]
            if not any(one.node in reached or self._routes.is_direct(one.allocation) for one in ready):
                needs.add(frozenset(sorted({one.node for one in ready})[:3]))
        responses = await ask_all(
            {node for nodes in needs for node in nodes},
            lambda node: exchange(self._cluster.mesh, node, Purpose.INGRESS_PROBE, None, CHECK_S),
            CHECK_S,
        )
        reached.update(responses)
        missing = {node for nodes in needs if not nodes & reached for node in nodes}
        return sorted(observed.nodes[node].name for node in missing if node in observed.nodes)
