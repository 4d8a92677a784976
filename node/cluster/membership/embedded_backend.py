"""In-process gossip: the driver, its state machine, persistence and the optional Serf RPC server."""

import random
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
import trio

from gossip.codec import PacketCodec
from gossip.driver import GossipDriver, open_sockets
from gossip.facts import Facts, FactsEvent
from gossip.machine import Gossip, config_of
from gossip.rpc.embedded import GossipMembership
from gossip.serf import (
    KeyringChanged,
    LeaveRequested,
    PersistPeers,
    RotationEnded,
    RotationProgressed,
    RotationRequested,
)
from gossip.swim import PROFILES, MetaChanged
from gossip.swim_and_serf_messages import Address
from node.cluster.membership.backend_interface import GossipStatus, Sinks
from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.membership.keyring import GossipKeyring
from node.cluster.membership.tags import OWN_TAGS, own_tags
from node.cluster.membership.views import member_view, rotation_report
from node.mesh.driver import MeshAddress
from node.store.lmdb_environment import Environment
from node.store.node_identity import Identity
from orca.build_commit import commit
from orca.config import GossipSection
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, OrcaError
from orca.model.nodes.members import KeyReport, MemberView
from orca.timing.clock_rng_ids import Clock
from orca.version import VERSION

if TYPE_CHECKING:
    from gossip.rpc.server import RpcServer

_log = structlog.get_logger("orca.gossip")
KEY_DEADLINE_S: Final = 60.0


class EmbeddedGossip:
    """A `MembershipBackend` that runs the gossip protocol in this process."""

    is_beside = False

    def __init__(
        self,
        config: GossipSection,
        identity: Identity,
        clock: Clock,
        environment: Environment,
        ring: GossipKeyring,
        *,
        zone: str,
        sinks: Sinks,
    ) -> None:
        self._config = config
        self._identity = identity
        self._clock = clock
        self._store = GossipStore(environment)
        self._ring = ring
        self._zone = zone
        self._sinks = sinks
        self._driver: GossipDriver | None = None
        self._cluster: GossipMembership | None = None
        self._address = Address("", 0)
        self._rpc_address: Address | None = None
        self._rotation: tuple[trio.Event, list[KeyReport], list[RotationEnded]] | None = None
        self._peers_send, self._peers = trio.open_memory_channel[PersistPeers](1)

    async def run(
        self, port: int, mesh: MeshAddress | None, *, task_status: trio.TaskStatus[Address] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Gossip until cancelled. Raises AddressInUseError, InvalidConfigError, StoreCorruptError."""
        sockets = await open_sockets(self._config.host, port)
        self._address = Address(self._config.advertise or sockets.address.host, sockets.address.port)
        machine = self._make_machine(mesh)
        driver = GossipDriver(machine, self._clock, publish=self._on_effect)
        self._cluster = GossipMembership(
            machine, driver.submit, version=VERSION, is_encrypted=self._is_encrypted, reserved_tags=OWN_TAGS
        )
        self._cluster.subscribe(self._sinks.take_news)
        self._driver = driver
        async with trio.open_nursery() as nursery:
            await nursery.start(driver.run, sockets)
            nursery.start_soon(self._save_peers)
            if self._config.rpc.key:
                self._rpc_address = await nursery.start(self._make_rpc(self._cluster).run)
                _log.info("serving Serf RPC", address=str(self._rpc_address))
            task_status.started(self._address)

    def _make_machine(self, mesh: MeshAddress | None) -> Gossip:
        tags = own_tags(
            name=self._identity.name,
            cluster=self._identity.cluster,
            zone=self._zone,
            mesh=mesh,
            at=self._address.host,
            commit=commit(),
        )
        # A node's name is its ID, and clone detection stops a second node with that ID before it gossips.
        swim = msgspec.structs.replace(PROFILES[self._config.profile.value], follows_moves=True)
        return Gossip(
            config_of(swim),
            str(self._identity.node),
            self._address,
            tags,
            PacketCodec(self._ring.codec_ring),
            random.Random(),
            self._clock.now(),
            life=self._clock.wall(),
            saved=self._store.peers(),
        )

    def _make_rpc(self, cluster: GossipMembership) -> RpcServer:
        from gossip.rpc.server import RpcServer

        rpc = self._config.rpc
        return RpcServer(cluster, auth_key=rpc.key, host=rpc.host, port=rpc.port)

    # -------------------------------------------------------------------------- reads

    @property
    def is_running(self) -> bool:
        """Whether the backend has started."""
        return self._driver is not None

    @property
    def cluster(self) -> GossipMembership:
        """The Serf-level membership interface. Raises NotAvailableError before `run` has started."""
        if self._cluster is None:
            raise NotAvailableError("gossip has not started on this node yet")
        return self._cluster

    @property
    def facts(self) -> Facts:
        """The facts published by nodes."""
        return self._machine.facts

    @property
    def _running(self) -> GossipDriver:
        if self._driver is None:
            raise NotAvailableError("gossip has not started on this node yet")
        return self._driver

    @property
    def _machine(self) -> Gossip:
        machine = self._running.machine
        assert isinstance(machine, Gossip), "the driver runs the machine created by this backend"
        return machine

    @property
    def health_score(self) -> int:
        """The local health score; 0 is healthy."""
        return self._machine.swim.awareness_score

    def views(self) -> list[MemberView]:
        """Return all members, unordered."""
        machine, now = self._machine, self._clock.now()
        return [
            member_view(member, machine.swim.member(member.node), str(self._identity.node), now)
            for member in machine.serf.members()
        ]

    def status(self) -> GossipStatus:
        """Return gossip statistics."""
        driver, machine = self._running, self._machine
        traffic = {
            "datagrams_sent": driver.datagrams_sent,
            "datagrams_received": driver.datagrams_received,
            "bytes_sent": driver.bytes_sent,
            "bytes_received": driver.bytes_received,
        }
        return GossipStatus(
            address=str(self._address),
            profile=self._config.profile.value,
            is_encrypted=self._is_encrypted,
            counts=dict(sorted({**machine.swim.counts, **traffic}.items())),
            drops=machine.drops,
            queues=machine.serf.queue_depths,
            rpc="" if self._rpc_address is None else str(self._rpc_address),
        )

    @property
    def _is_encrypted(self) -> bool:
        return bool(self._ring.keys)

    # ------------------------------------------------------------------ notifications

    def _on_effect(self, news: object) -> None:
        """Handle an effect of the state machine. Must not block."""
        match news:
            case PersistPeers():
                while True:  # replace a peer list that has not been written yet
                    try:
                        self._peers_send.send_nowait(news)
                    except trio.WouldBlock:
                        self._peers.receive_nowait()
                    else:
                        return
            case KeyringChanged(keys=keys):
                self._store.save_keys_blocking(keys)
            case RotationProgressed():
                if self._rotation is not None:
                    self._rotation[1].append(rotation_report(news))
            case RotationEnded():
                if self._rotation is not None:
                    self._rotation[2].append(news)
                    self._rotation[0].set()
            case _:
                self.cluster.take(news)
                self._sinks.publish(news)

    async def _save_peers(self) -> None:
        async for peers in self._peers:
            try:
                await self._store.save_peers(peers)
            except OrcaError as error:
                _log.warning("failed to save known peers", reason=error.message)

    # ------------------------------------------------------------------------ commands

    def tell(self, event: FactsEvent) -> None:
        """Submit a facts event without blocking."""
        self._running.submit(event)

    def announce_move(self, host: str) -> None:
        """Tell the members to reach this one at `host`. Does not block."""
        self._running.submit(MetaChanged(address=Address(host, self._address.port)))

    def leave(self) -> None:
        """Announce that this node is leaving. Does not block."""
        if self._driver is not None:
            self._driver.submit(LeaveRequested())

    async def rotate(self, key: bytes, *, allow_absent: bool) -> tuple[Sequence[KeyReport], RotationEnded | None]:
        """Rotate the cluster's gossip key.

        Raises ConflictError during another rotation, InvalidRequestError if gossip is unencrypted or members are down.
        """
        if self._rotation is not None:
            raise ConflictError("a gossip key rotation is already running on this node")
        if not self._is_encrypted:
            raise InvalidRequestError(
                "cannot rotate the key: gossip is not encrypted",
                hint="gossip.encrypt is off in this node's configuration",
            )
        done, reports, ends = self._rotation = (trio.Event(), [], [])
        try:
            self._running.submit(RotationRequested(key=key, allows_absent=allow_absent))
            with trio.move_on_after(KEY_DEADLINE_S):
                await done.wait()
        finally:
            self._rotation = None
        return reports, ends[0] if ends else None
