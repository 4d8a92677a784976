"""Remember whether ports 80 and 443 belong to the ingress or to another program.

A node decides at its first start, by trying them, and writes a file for each. Without that record, each boot would give
a port to whichever program starts first. A port changes hands only when the user adopts the Compose project that has
it, lets the ingress serve it for a replica that has it, or writes `ingress` or `other` into its file.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

import structlog
import trio

from node.cluster.setup import ClusterServices
from node.core.tasks.callback_hooks import Hook
from node.core.tasks.wakeup import Wakeup
from node.feature import NodeContext
from node.ingress.route_builder import is_served
from node.network.port_restrictions import PortRestrictions
from node.proxy.ingress_startup import IngressListeners, default_ports, inherits_fallback, open_ingress, open_scheme
from node.proxy.server import ProxyServer
from node.proxy.transport.listening_sockets import ANY_IPV4
from orca.errors import AddressInUseError
from orca.host.atomic_files import replace_file
from orca.model.ingress.published_ports import WEB_PORTS
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import Protocol
from orca.text import decode_text

_log = structlog.get_logger("orca.node")
RETRY_S: Final = 0.5
RELEASE_S: Final = 5.0
"""The time that Docker has to close the ports of a stopped container."""
_OWN: Final = "ingress"
_LEFT: Final = "other"
_CONFIGURED: Final = "configured"
"""The settings name another port. A return to the default chooses again."""


def read_holder(path: Path) -> str:
    """Return what the record of a port says; empty if there is none. A mistyped one never takes a port from anyone."""
    try:
        holder = decode_text(path.read_bytes(), str(path), is_lenient=True).strip().lower()
    except OSError:
        return ""
    return holder if holder in {"", _OWN, _CONFIGURED} else _LEFT


class WebPorts:
    """Opens the ingress's ports, and moves them. `schemes` has the scheme of each port that has a fallback."""

    def __init__(
        self, context: NodeContext, cluster: ClusterServices, proxy: ProxyServer, restrictions: PortRestrictions
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._proxy = proxy
        self._restrictions = restrictions
        self._holders: dict[int, str] = {}
        self._newly_chosen: set[int] = set()
        self._moving = trio.Lock()
        self._moved = Wakeup()
        self.schemes = default_ports(context.config)
        self.vacated: set[int] = set()
        """The ports of the containers that an adoption has stopped. The new services may ask the ingress for them."""
        self.current = IngressListeners({})
        self.on_moved = Hook[[IngressListeners]]()

    def record_path(self, port: int) -> Path:
        """Return the file that says who has `port`."""
        return self._context.data_path / f"port-{port}"

    def is_left(self, port: int) -> bool:
        """Return whether the node leaves `port` to another program."""
        return self._holders.get(port) == _LEFT

    def has(self, port: int) -> bool:
        """Return whether the ingress listens on `port`."""
        opened = self.current.by_scheme.get(self.schemes[port])
        return opened is not None and opened.view.port == port + self._context.config.port_offset

    async def open(self) -> None:
        """Open the ports that the node chose, or choose them. Raises AddressInUseError."""
        config = self._context.config
        for port, scheme in self.schemes.items():
            holder = read_holder(self.record_path(port))
            if not holder and inherits_fallback(config, scheme):  # from a release that kept no record
                holder = _LEFT
            if holder not in {_OWN, _LEFT}:
                self._newly_chosen.add(port)
            self._holders[port] = holder

        self.current = await open_ingress(config, [self.schemes[port] for port in self.schemes if self.is_left(port)])
        for port in WEB_PORTS.values():
            if port not in self.schemes:
                self._record(port, _CONFIGURED)
            elif self.has(port) or self._holders[port] == _OWN:
                self._record(port, _OWN)
            else:
                self._record(port, _LEFT)

    async def settle(self) -> None:
        """Correct the choice by the cluster's state. Call this once that is loaded, and before any replica starts."""
        state = self._cluster.replica.state
        if not (state.settings.dashboard_domain or any(map(is_served, state.services.values()))):
            self.drop_claims()  # an ingress that serves nothing must not take down another program's site

        # Releases up to 0.5.0 kept no record, and a port may be free only because its replica has not started yet.
        for allocation in state.allocation_table.of_node(self._context.identity.node).values():
            spec = state.spec_of(allocation)
            for bound in spec.ports:
                is_docker_port = bound.protocol is Protocol.TCP and not spec.is_relayed(bound)
                overlaps = ":" not in bound.host_ip and ANY_IPV4 in {bound.host_ip, self._context.config.http_host}
                if is_docker_port and overlaps:
                    await self.give_back([port for port in self._newly_chosen if port == bound.host_port])

    def claim(self, port: int) -> None:
        """Make `port` the ingress's, which takes it as soon as it is free."""
        self._record(port, _OWN)

    def drop_claims(self) -> None:
        """Stop waiting for the ports that other programs have taken, and leave those to them."""
        for port in self.schemes:
            if not self.has(port):
                self._record(port, _LEFT)

    async def take_over(self, published: Mapping[int, int]) -> None:
        """Take the ports of containers that were just stopped. `published` has their own port for each host port."""
        self.vacated.update(published)
        for port, target in published.items():
            if not (self.is_left(port) and await self._can_share(RelayedPort(listen=port, port=target))):
                continue
            ends_at = trio.current_time() + RELEASE_S
            while not await self._take(port) and trio.current_time() < ends_at:  # noqa: ASYNC110 - nothing reports it
                await trio.sleep(RETRY_S / 10)

    async def give_back(self, ports: Collection[int]) -> None:
        """Leave `ports` to another program, and return to their fallbacks."""
        self.vacated.difference_update(ports)
        if self._context.config.port_offset:  # Docker's ports have no offset
            return
        async with self._moving:
            for port in self.schemes.keys() & ports:
                self._record(port, _LEFT)
                if not self.has(port):
                    continue
                scheme = self.schemes[port]
                by_scheme = dict(self.current.by_scheme)
                try:
                    by_scheme[scheme] = await open_scheme(self._context.config, scheme, is_left=True)
                except AddressInUseError as error:
                    _log.warning("cannot return to the fallback port", reason=error.message)
                    del by_scheme[scheme]
                await self._move(IngressListeners(by_scheme))

    async def run(self) -> None:
        """Take each port that the ingress should have as soon as it is free, until cancelled."""
        while True:
            missing = [port for port in self.schemes if not self.has(port)]
            if not missing:
                await self._moved.wait(self._moved.count)
            for port in missing:
                if read_holder(self.record_path(port)) == _OWN or not self.is_left(port):
                    self.claim(port)
                    await self._take(port)
            await trio.sleep(RETRY_S)

    async def _can_share(self, port: RelayedPort) -> bool:
        """Return whether a deploy would let the ingress serve `port`, to the same clients as Docker did."""
        own = self._context.identity.node
        if self._context.config.port_offset:
            return False
        for node in self._context.observed.nodes.values():
            has_port = any(held.port == port.listen for held in node.held_ports)
            if not node.is_witness and (node.owner_uid or not (has_port or node.id == own)):
                return False
        return await self._restrictions.admits_same_clients(port)

    async def _take(self, port: int) -> bool:
        """Move the ingress to `port`. Return False if that is in use."""
        scheme = self.schemes[port]
        async with self._moving:
            if self.has(port):
                return True
            try:
                opened = await open_scheme(self._context.config, scheme, is_left=False)
            except AddressInUseError:
                return False
            self.claim(port)
            await self._move(IngressListeners(self.current.by_scheme | {scheme: opened}))
        _log.info("the ingress took over a port", port=port)
        return True

    async def _move(self, moved: IngressListeners) -> None:
        before = self.current
        self.current = moved
        self._moved.notify()
        self.on_moved(moved)
        await self._proxy.replace_listeners(moved.listeners, moved.tls_listeners)
        for listener in {*before.listeners, *before.tls_listeners} - {*moved.listeners, *moved.tls_listeners}:
            listener.socket.close()

    def _record(self, port: int, holder: str) -> None:
        self._holders[port] = holder
        if read_holder(self.record_path(port)) == holder:
            return
        try:
            replace_file(self.record_path(port), f"{holder}\n".encode(), is_synced=True)
        except OSError as error:  # a full disk must not keep the node from starting
            _log.warning("cannot record who has an ingress port", port=port, reason=error.strerror)
