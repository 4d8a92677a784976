"""Keep a published port open to the same clients when the ingress takes it over from Docker.

Orca does not copy an administrator's rules between chains or hosts. It reads those of every node, and refuses a deploy
until they keep the same clients out. From then on, each node watches its own rules. It keeps a port closed while they
admit too many clients, and reports each closed port in its facts. The package `firewall` makes the decisions.

Nodes talk only after a restriction has changed or a daemon has started. Without such ports, a node reads no rules.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec
import structlog
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.open_ports import firewalled_ports
from consensus.state.queries.updates.shut_services import services_with_ports
from consensus.state.queries.witnesses import witnesses
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.callback_hooks import Hook
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_all
from node.mesh.stream_purpose import Purpose
from node.network.address_set import AddressSet
from node.network.firewall.host_rules import without_rules
from node.network.firewall.known_restrictions import KnownRestrictions, Restriction
from node.network.firewall.port_decisions import (
    Decision,
    ServedPort,
    decide_ports,
    loopback_decisions,
    review_forwarded_ports,
    review_new_ports,
    served_ports,
)
from node.network.iptables.port_access import HostFilter, filter_program, restricting_rules
from node.runtime.volume_directory import write_durably
from orca.errors import UNREADABLE, ConflictError, NotAvailableError, RuntimeUnavailableError
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.ingress.published_ports import WEB_PORTS, forwarded_ports
from orca.model.monitoring.doctor import NetworkLimit
from orca.model.nodes.facts import ClosedPort
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import ServiceSpec

_log = structlog.get_logger("orca.network")
FILE_NAME: Final = "port-restrictions.json"
TIMEOUT_S: Final = 10.0
EXCHANGE_S: Final = 2.0
DOCTOR_S: Final = 4.0
PAUSE_S: Final = 0.1
IDLE_INTERVAL_S: Final = 30.0
WATCH_INTERVAL_S: Final = 5.0
"""The time between two readings of the rules while a node has restrictions, or a port is closed."""
REPORTED_PER_SERVICE_MAX: Final = 3
REPORTED_MAX: Final = 64
"""Keeps a node's facts within the size that gossip carries."""


class _Request(msgspec.Struct, frozen=True):
    """Offers what the sender knows. With an IP `version`, it also asks for the receiver's present rules."""

    known: KnownRestrictions
    version: int | None = None


class _Response(msgspec.Struct, frozen=True):
    known: KnownRestrictions
    rules: HostFilter | None = None


class PortRestrictions:
    """The client and server of `Purpose.FIREWALL`. `read_filter` takes this node's name and an IP version."""

    def __init__(
        self,
        mesh: Mesh,
        state: Callable[[], ClusterState],
        observed: WatchedObservedTable,
        data_path: Path,
        read_filter: Callable[[str, int], Awaitable[HostFilter]],
    ) -> None:
        self._node = mesh.node
        self._state = state
        self._observed = observed
        self._path = data_path / FILE_NAME
        self._read_filter = read_filter

        self._known = self._saved = _load(self._path)
        self._known_by_peer: dict[NodeId, KnownRestrictions] = {}
        self._own_rules: dict[int, HostFilter] = {}
        self._own_restrictions: dict[int, HostFilter | None] = {}
        self._refreshing = trio.Lock()

        self._decided_from: object = None
        self._decisions: dict[ServedPort, Decision] = {}
        self._answers: dict[tuple[int, int], Decision] = {}
        self._listen_failures: dict[int, str] = {}
        self._gate_failures: dict[int, str] = {}
        self._closed: tuple[ClosedPort, ...] = ()
        self.changed = Hook[[]]()
        """Called when an answer of `may_open` or `banned` has changed."""
        self.closed_changed = Hook[[tuple[ClosedPort, ...]]]()

        read_request = reader(msgspec.msgpack.Decoder(_Request), "firewall request")
        read_response = reader(msgspec.msgpack.Decoder(_Response), "firewall rules")
        self.rpc = Rpc(mesh, Purpose.FIREWALL, self._respond, read_request, read_response, timeout_s=TIMEOUT_S)

    def may_open(self, port: int, version: int) -> bool | None:
        """Return whether this node may listen on a published port; None until that is decided."""
        decision = self._answers.get((port, version))
        return None if decision is None else decision.may_open

    def banned(self, port: int, version: int) -> AddressSet | None:
        """Return the clients that this node must refuse at a published port; None unless it is open to all others."""
        decision = self._answers.get((port, version))
        return None if decision is None else decision.banned

    def set_listen_failure(self, port: int, reason: str) -> None:
        """Record why this node cannot listen on `port`. An empty `reason` means that it can."""
        if reason != self._listen_failures.get(port, ""):
            self._listen_failures[port] = reason
            self._report()

    def set_gate_failure(self, ports: Iterable[int], reason: str) -> None:
        """Record why no gate serves the clients at `ports`. An empty `reason` means that one does."""
        self._gate_failures = dict.fromkeys(ports, reason)
        self._report()

    async def check(self, specs: Sequence[ServiceSpec]) -> dict[NodeId, list[ClosedPort]]:
        """Return the new ports of `specs` that each node's firewall would close.

        Raises ConflictError if running `specs` would open a port, or NotAvailableError if that is unknown.
        """
        services = self._state().services
        present = served_ports(services[spec.id].spec for spec in specs if spec.id in services)
        added = [port for port in served_ports(specs) if port not in present]

        closed: dict[NodeId, list[ClosedPort]] = {}
        for version in sorted({port.version for port in added}):
            ports = [port for port in added if port.version == version]
            for node, found in (await self._review(ports, version)).items():
                closed.setdefault(node, []).extend(found)
        for version in (4, 6):
            for node, found in (await self._review_forwarded(specs, version)).items():
                closed.setdefault(node, []).extend(found)
        return closed

    async def _review_forwarded(self, specs: Sequence[ServiceSpec], version: int) -> dict[NodeId, list[ClosedPort]]:
        """Find what to tell the user. Each node applies its firewall to these ports, whatever is found here."""
        state = self._state()
        ports = []
        for spec in specs:
            present = forwarded_ports(state.services[spec.id].spec) if spec.id in state.services else ()
            added = (port for port in firewalled_ports(state, spec) if port not in present)
            ports += [port for port in added if (":" in port.host_ip) == (version == 6)]
        if not ports:
            return {}

        servers = [node for node, facts in self._observed.nodes.items() if not facts.is_witness]
        request = _Request(self._known, version)
        responses = await ask_all(servers, lambda node: self.rpc.call(node, request), EXCHANGE_S)
        filters = {node: response.rules for node, response in responses.items() if response.rules is not None}
        try:
            return await trio.to_thread.run_sync(review_forwarded_ports, ports, filters, version)
        except ValueError:
            return {}

    async def admits_same_clients(self, port: RelayedPort) -> bool:
        """Return whether the ingress could take `port` over from Docker here, and neither lose nor gain a client."""
        try:
            closed = await self._review([ServedPort(ServiceId("compose/adopted"), port, 4, is_container=True)], 4)
        except ConflictError, NotAvailableError:
            return False
        return not closed.get(self._node)

    async def diagnose(self) -> list[NetworkLimit]:
        """Return the ports that are closed on this node, after a fresh look at its rules."""
        with trio.move_on_after(DOCTOR_S):
            await self.refresh()
        return [
            NetworkLimit(problem=f"published port {closed.port} is closed: {closed.reason}", fix=closed.fix)
            for closed in self._closed
        ]

    async def run(self) -> None:
        """Refresh regularly, and at once when the ports, the nodes or the restrictions change, until cancelled."""
        checked = None
        due_at = 0.0
        while True:
            seen = self._observed.changes
            inputs = (self._ports(), self._known, self._closed, set(self._state().nodes), set(self._observed.nodes))
            if inputs != checked or trio.current_time() >= due_at:
                await self.refresh()
                checked = inputs
                is_watching = self._closed or any(entry.rules for entry in self._known.entries.values())
                due_at = trio.current_time() + (WATCH_INTERVAL_S if is_watching else IDLE_INTERVAL_S)

            await trio.sleep(PAUSE_S)
            with trio.move_on_at(due_at):
                await self._observed.wait_change(seen)

    async def refresh(self) -> None:
        """Read this host's rules, exchange any news with the other nodes, and decide about each port."""
        async with self._refreshing:
            state = self._state()
            ports = self._ports()
            numbers = tuple(sorted({port.relay.listen for port in ports}))
            self._known = self._known.pruned(state.nodes, numbers, state.revision)

            # A witness serves no port, but still passes on what the other nodes have said.
            served = [] if self._node in witnesses(state) else ports
            for version in {port.version for port in served}:
                await self._read_own_rules(version, numbers)
            if ports:
                await self._exchange()
            await self._decide(served)
            await self._save()

    async def _read_own_rules(self, version: int, ports: tuple[int, ...]) -> None:
        """If the rules cannot be read, or the host's links are down, the last reading stands."""
        name = self._name(self._node)
        self._own_rules.setdefault(version, without_rules(name))
        with suppress(RuntimeUnavailableError, ValueError):
            host = await self._read_filter(name, version)
            if host.interfaces and host != self._own_rules[version]:
                self._own_restrictions[version] = await trio.to_thread.run_sync(restricting_rules, host)
                self._own_rules[version] = host

        if version in self._own_restrictions:
            rules = self._own_restrictions[version]
            revision = self._state().revision
            entry = Restriction(node=self._node, version=version, rules=rules, ports=ports, revision=revision)
            self._known = self._known.with_entry(entry)

    async def _exchange(self) -> None:
        """Compare the restrictions with each live node that may know others."""
        state = self._state()
        peers = state.nodes.keys() - {self._node}
        live = peers.intersection(self._observed.nodes)

        behind = [node for node in live if self._known_by_peer.get(node) != self._known]
        responses = await ask_all(behind, lambda node: self.rpc.call(node, _Request(self._known)), EXCHANGE_S)
        for node, response in responses.items():
            self._learn(node, response.known)

        # A node that has just joined sees nobody alive, and must not conclude that nobody restricts a port.
        has_heard_all = live <= self._known_by_peer.keys() and bool(live or not peers)
        if has_heard_all and self._node in state.nodes:
            self._known = replace(self._known, is_complete=True)

    def _learn(self, peer: NodeId, known: KnownRestrictions) -> None:
        self._known_by_peer[peer] = known
        merged = self._known.merged(known)
        if merged != self._known:
            self._known = merged
            self._observed.bump()  # wakes `run`

    async def _respond(self, peer: NodeId, request: _Request) -> _Response:
        self._learn(peer, request.known)
        if request.version is None:
            return _Response(self._known)
        return _Response(self._known, await self._read_filter(self._name(self._node), request.version))

    async def _decide(self, ports: Sequence[ServedPort]) -> None:
        inputs = (ports, dict(self._own_rules), self._known, set(self._state().nodes))
        if inputs == self._decided_from:
            return
        self._decisions = await trio.to_thread.run_sync(decide_ports, *inputs) if ports else {}
        self._decided_from = inputs

        answers = {(port.relay.listen, port.version): decision for port, decision in self._decisions.items()}
        if answers != self._answers:
            self._answers = answers
            self.changed()
        self._report()

    def _report(self) -> None:
        by_service: dict[ServiceId, dict[int, ClosedPort]] = {}
        on_loopback = loopback_decisions(record.spec for record in services_with_ports(self._state()).values())
        for port, (may_open, closed, _) in (self._decisions | on_loopback).items():
            number = port.relay.listen
            found = by_service.setdefault(port.service, {})
            if may_open and (reason := self._listen_failures.get(number)):
                fix = f"see what has the port with `ss -ltnp sport = :{number}`, and free it or publish another"
                if number in WEB_PORTS.values():
                    fix = "hand the port over to the ingress, as `orca doctor` describes"
                found[number] = ClosedPort(port=number, reason=reason, fix=fix)
            elif may_open and (reason := self._gate_failures.get(number)):
                fix = "the node repairs this by itself; if it lasts, read the node's log"
                found[number] = ClosedPort(port=number, reason=reason, fix=fix)
            elif closed is not None:
                found.setdefault(number, closed)

        listed = [closed for found in by_service.values() for closed in list(found.values())[:REPORTED_PER_SERVICE_MAX]]
        reported = tuple(listed[:REPORTED_MAX])
        if reported != self._closed:
            self._closed = reported
            self.closed_changed(reported)

    async def _save(self) -> None:
        known = self._known
        if known == self._saved:
            return
        try:
            await trio.to_thread.run_sync(write_durably, self._path, msgspec.json.encode(known))
        except OSError as error:
            _log.warning("cannot record the port restrictions", path=str(self._path), reason=str(error))
        else:
            self._saved = known

    async def _review(self, ports: Sequence[ServedPort], version: int) -> dict[NodeId, list[ClosedPort]]:
        servers = [node for node, record in self._state().nodes.items() if not record.is_witness]
        responses = await self.rpc.call_all(servers, _Request(self._known, version))
        filters = {node: response.rules for node, response in responses.items() if response.rules is not None}
        self._check_hosts_responded([port for port in ports if port.is_container], filters)

        # A node that does not respond will serve the port too, so it counts as one without any rule.
        for node in servers:
            filters.setdefault(node, without_rules(f"{self._name(node)} (rules unknown)"))
        try:
            return await trio.to_thread.run_sync(review_new_ports, ports, filters, version)
        except ValueError as error:
            raise NotAvailableError(
                f"cannot read a node's firewall rules: {error}",
                hint=f"look for that rule in `{filter_program(version)} -S`",
            ) from error

    def _check_hosts_responded(self, ports: Sequence[ServedPort], filters: dict[NodeId, HostFilter]) -> None:
        """Raise NotAvailableError if the rules are unknown where a service runs, which is where they would be."""
        state = self._state()
        for port in ports:
            for allocation in state.allocation_table.of_service(port.service).values():
                if allocation.node in state.nodes and allocation.node not in (*filters, *witnesses(state)):
                    raise NotAvailableError(
                        f"cannot tell whether {self._name(allocation.node)} restricts port {port.relay.listen} of "
                        f"{display_name(port.service)}, because it did not report its firewall rules",
                        hint="check that the node is up, and that `iptables -S` works there",
                    )

    def _ports(self) -> list[ServedPort]:
        return served_ports(record.spec for record in services_with_ports(self._state()).values())

    def _name(self, node: NodeId) -> str:
        record = self._state().nodes.get(node)
        return node if record is None else record.name


def _load(path: Path) -> KnownRestrictions:
    """Without a readable file, the node asks the others before it opens a port."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=KnownRestrictions)
    except (OSError, *UNREADABLE):
        return KnownRestrictions()
