"""Follow the host when it gets another address, as by DHCP.

The node remembers where on the host its advertised address was. That tells an address that is gone from one behind NAT,
which the host never had, and it tells which address replaces it, also after a reboot.

Gossip, the mesh, the certificate, the tunnel and the firewall all take the address as the node starts. A running node
therefore adopts a new one by a reload, which leaves its containers alone.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_interface
from typing import Final

import msgspec
import structlog
import trio

from node.core.clock.polling import sleep_until_poll
from node.core.network.listen_addresses import CONTAINER_INTERFACES, routed_address, with_addresses
from node.ingress.interface_addresses import InterfaceAddress, list_addresses
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.config import NodeConfig
from orca.errors import UNREADABLE, OrcaError

_log = structlog.get_logger("orca.node")
CHECK_S: Final = 1.0
ANNOUNCE_S: Final = 0.6
"""Time for gossip to send the new address."""
_KEY: Final = b"mesh/host-address"


class HeldAddress(msgspec.Struct, frozen=True, kw_only=True):
    """The advertised address with its prefix, as the host had it. `siblings` were on the same interface."""

    address: str
    interface: str
    siblings: tuple[str, ...] = ()
    setting: str = ""
    """The configured address at that time. If an operator changes it, this record no longer counts."""

    @property
    def host(self) -> str:
        """The address without its prefix."""
        return self.address.partition("/")[0]


def current_address(held: HeldAddress, present: Sequence[InterfaceAddress], preferred: str = "") -> str:
    """Return `preferred` or the held address if the host has it, else its replacement; empty if there is none."""
    old = ip_interface(held.address)
    usable = {
        str(entry.address.ip): entry
        for entry in present
        if entry.address.version == old.version and not entry.is_floating
    }
    for host in (preferred, held.host):
        if host in usable:
            return host

    # Between two leases, only the addresses of other networks are left, and peers may not reach those.
    stable = {host: entry for host, entry in usable.items() if entry.is_stable and not entry.address.is_link_local}
    in_network = [host for host, entry in stable.items() if entry.address.ip in old.network]
    added = [host for host, entry in stable.items() if entry.interface == held.interface and host not in held.siblings]
    return next(iter(in_network + added), "")


class HostAddress:
    """Chooses and watches the advertised address. `config` is the node's configuration with that address."""

    def __init__(self, config: NodeConfig, environment: Environment) -> None:
        """Choose the address for this run. Blocks."""
        self._environment = environment
        self.config = with_addresses(config)
        configured = config.gossip.advertise or config.advertise
        listen = self.config.gossip.host
        self._setting = configured or listen
        self._is_automatic = ip_address(listen).is_unspecified and (config.follow_address or not configured)
        self._held = self._load()

        present = _host_addresses()
        preferred = configured or routed_address()
        if self._held is not None and self._is_automatic:
            # A host that boots may have no lease yet.
            host = current_address(self._held, present, preferred) or self._held.host
            gossip = msgspec.structs.replace(self.config.gossip, advertise=host)
            self.config = msgspec.structs.replace(self.config, gossip=gossip)
        self._remember(present, preferred)

    def problem(self) -> str:
        """Return a message if the host has lost the advertised address; empty otherwise."""
        present = _host_addresses()
        if self._held is None or not present:
            return ""
        host = current_address(self._held, present)
        if host == self._held.host:
            return ""
        return f"its host no longer has the advertised address {self._held.host}" + (host and f", but has {host}")

    async def watch(self, announce: Callable[[str], None], reload: Callable[[], None]) -> None:
        """Call `announce` and `reload` once the host has replaced an address that was chosen automatically."""
        while self._held is not None and self._is_automatic:
            await sleep_until_poll(CHECK_S)
            host = current_address(self._held, _host_addresses())
            if host and host != self._held.host:
                _log.warning("the host's address has changed; adopting it", old=self._held.host, new=host)
                # Peers wait for a restarting daemon only while its host responds. At the old address it would look
                # dead, and they would replace its containers.
                announce(host)
                await trio.sleep(ANNOUNCE_S)
                reload()
                return

    def _load(self) -> HeldAddress | None:
        stored = self._environment.read(lambda view: view.get(Database.LOCAL, _KEY))
        try:
            held = msgspec.msgpack.decode(stored or b"", type=HeldAddress)
        except UNREADABLE:
            return None
        return held if held.setting == self._setting else None

    def _remember(self, present: Sequence[InterfaceAddress], preferred: str) -> None:
        host = ip_address(self.config.gossip.advertise)
        own = next((entry for entry in present if entry.address.ip == host), None)
        if own is None or own.is_floating or host.is_loopback:
            return
        if own.interface.startswith(CONTAINER_INTERFACES) and str(host) != preferred:
            return  # the last resort of a host without a network

        siblings = tuple(str(entry.address.ip) for entry in present if entry.interface == own.interface)
        held = HeldAddress(address=str(own.address), interface=own.interface, siblings=siblings, setting=self._setting)
        if held != self._held:
            self._held = held
            encoded = msgspec.msgpack.encode(held)
            with suppress(OrcaError):  # a node must start with a full store
                self._environment.write_blocking(lambda view: view.put(Database.LOCAL, _KEY, encoded))


def _host_addresses() -> list[InterfaceAddress]:
    """Return the host's addresses; empty if they cannot be read, as without a free file descriptor."""
    try:
        return list_addresses()
    except OSError:
        return []
