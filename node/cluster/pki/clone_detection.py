"""Stop a node that runs from a copy of another running node's data directory.

A copy cannot be told from a directory that was moved, except that the original still runs. So a node looks for a
*twin*, a process with the same private key, at each address that it is known under: the one it last listened on, the
one its peers have for it, and the one in the replicated state. Of two twins, the one that has run longer stays.

The first search precedes gossip and the mesh, so that a clone neither votes nor displaces the original's connections.
Twins that miss each other then, as in a partition, meet when one of them registers its address.

Probes use the join protocol's ALPN with a client certificate, which joining nodes lack. A mesh connection would replace
the original's.
"""

import math
import secrets
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
import trio

from consensus.state.cluster import ClusterState
from node.cluster.pki.cluster_ca import certified_key, key_fingerprint, load_certificate
from node.cluster.pki.tls_credentials import NodeCredentials
from node.core.monitoring.event_identity import Record
from node.core.network.listen_addresses import join_host_port, split_host_port
from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import MeshAddress
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.tls_socket import TlsStream, connect
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from orca.errors import UNREADABLE, ConflictError, OrcaError, PeerProtocolError
from orca.model.events import EventKind, Severity
from orca.model.ids import NodeId
from orca.timing.clock_rng_ids import Clock

PROBE_S: Final = 1.5
PEERS_MAX: Final = 3
BYTES_MAX: Final = 64 * 1024
PROBE_INTERVAL_MIN_S: Final = 1.0
RECHECK_S: Final = 10.0
REPORT_INTERVAL_S: Final = 60.0
"""A service manager may restart a clone every few seconds."""
_LAST_ADDRESS: Final = b"mesh/last-address"


class CloneProbe(msgspec.Struct, frozen=True, kw_only=True, tag="clone_probe"):
    """`boot` identifies the sending process. `uptime_s` is 0 until it listens."""

    boot: bytes
    uptime_s: float


class CloneReply(msgspec.Struct, frozen=True, kw_only=True, tag="clone_reply"):
    """A twin says which of the two stops. Any other node gives the `address` that it has for the sender."""

    must_stop: bool = False
    is_stopping: bool = False
    address: str = ""


_read_reply: Final = reader(msgspec.msgpack.Decoder(CloneReply), "clone reply")


class CloneDetector:
    """`address_of` returns a peer's mesh address; `changed` is signalled when the state changes."""

    def __init__(
        self,
        environment: Environment,
        clock: Clock,
        credentials: NodeCredentials,
        *,
        record: Record,
        state: Callable[[], ClusterState],
        address_of: Callable[[NodeId], MeshAddress | None],
        changed: Wakeup,
    ) -> None:
        self._environment = environment
        self._clock = clock
        self._record = record
        self._credentials = credentials
        self._state = state
        self._address_of = address_of
        self._changed = changed
        self._boot = secrets.token_bytes(8)
        self._address = ""
        self._listens_since: float | None = None
        self._reported_at = -math.inf
        self._original = ""
        """The address of the twin that this node yields to."""

    async def check_before_listening(self) -> None:
        """Raise ConflictError if this node already runs elsewhere."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._probe, self._last_address())
            await self._probe(await self._ask_peers())
        self._raise_if_clone()
        self._listens_since = self._clock.now()

    async def check_registration(self, address: str) -> None:
        """Raise ConflictError if a twin runs at the registered address; otherwise remember this node's `address`."""
        self._address = address
        registered = self._other_registered_address()
        if registered != self._last_address():  # that one has just been probed, and is silent if the host has moved
            await self._probe(registered)
        self._raise_if_clone()
        if address != self._last_address():
            with suppress(OrcaError):  # a node must start with a full store
                await self._environment.write(lambda view: view.put(Database.LOCAL, _LAST_ADDRESS, address.encode()))

    async def watch(self) -> None:
        """Probe any other address that is registered for this node. Raises ConflictError once this node must stop."""
        while True:
            heard = self._changed.count
            other = self._other_registered_address()
            await self._probe(other)
            self._raise_if_clone()
            if other:
                await trio.sleep(PROBE_INTERVAL_MIN_S)
            await self._changed.wait(heard, RECHECK_S if other else math.inf)

    async def serve(self, stream: TlsStream, host: str) -> None:
        """Respond to a probe from `host`. Raises OrcaError for a peer that is not a node of this cluster."""
        certificate = stream.pipe.certificate or b""
        frames = FrameStream(stream, bytes_max=BYTES_MAX)
        if self._has_own_key(certificate):
            reply = self._meet_twin(await frames.receive(), host)
        else:
            known = self._address_of(self._credentials.authorize(certificate))
            await frames.receive()
            reply = CloneReply(address="" if known is None else join_host_port(*known))
        await frames.send((msgspec.msgpack.encode(reply),))

    def _meet_twin(self, payload: bytes, host: str) -> CloneReply:
        try:
            probe = msgspec.msgpack.decode(payload, type=CloneProbe)
        except UNREADABLE as error:
            raise PeerProtocolError(f"invalid clone probe from {host}: {error}") from error
        if probe.boot == self._boot:  # this node has several addresses
            return CloneReply()
        if probe.uptime_s <= self._uptime_s():
            self._report(host)
            return CloneReply(must_stop=True)
        self._original = host
        self._changed.notify()
        return CloneReply(is_stopping=True)

    async def _ask_peers(self) -> str:
        """Return this node's address according to the first peer that responds, or an empty string."""
        own = self._credentials.keys.node
        peers = {one.node: one.mesh for one in self._credentials.own.peers}
        peers |= {node: one.addresses.mesh for node, one in self._state().nodes.items()}
        found = ""

        async def ask(address: str) -> None:
            nonlocal found
            if found := found or await self._probe(address):
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for address in [address for node, address in peers.items() if node != own][:PEERS_MAX]:
                nursery.start_soon(ask, address)
        return found

    async def _probe(self, address: str) -> str:
        """Note a twin at `address`, which may be empty. Return the address that any other node there has for us."""
        target = split_host_port(address)
        if target is None:
            return ""
        is_twin, reply = False, None
        with trio.move_on_after(PROBE_S), suppress(OrcaError):
            pipe = await connect(*target, self._credentials.probe_context())
            try:
                is_twin = self._has_own_key(pipe.certificate or b"")
                frames = FrameStream(TlsStream(pipe, BYTES_MAX), bytes_max=BYTES_MAX)
                await frames.send((msgspec.msgpack.encode(CloneProbe(boot=self._boot, uptime_s=self._uptime_s())),))
                reply = _read_reply(await frames.receive(), NodeId(address))
            finally:
                pipe.close()
        if not is_twin:
            return "" if reply is None else reply.address
        if self._listens_since is None or (reply is not None and reply.must_stop):
            self._original = address
        elif reply is not None and reply.is_stopping:
            self._report(address)
        return ""

    def _has_own_key(self, certificate: bytes) -> bool:
        """The TLS handshake has proved that the peer holds the key of `certificate`."""
        return certified_key(load_certificate(certificate)) == key_fingerprint(self._credentials.keys.tls_key)

    def _uptime_s(self) -> float:
        return 0.0 if self._listens_since is None else self._clock.now() - self._listens_since

    def _last_address(self) -> str:
        stored = self._environment.read(lambda view: view.get(Database.LOCAL, _LAST_ADDRESS))
        return (stored or b"").decode(errors="replace")

    def _other_registered_address(self) -> str:
        record = self._state().nodes.get(self._credentials.keys.node)
        return "" if record is None or record.addresses.mesh == self._address else record.addresses.mesh

    def _report(self, clone: str) -> None:
        now = self._clock.now()
        if now < self._reported_at + REPORT_INTERVAL_S:
            return
        self._reported_at = now
        message = f"a node at {clone} was started from a cloned data directory of this node, and was told to stop"
        self._record(EventKind.NODE_CLONED, message, Severity.ERROR)

    def _raise_if_clone(self) -> None:
        if self._original:
            node, directory = self._credentials.keys.node, self._environment.data_path.parent.parent
            raise ConflictError(
                f"{directory} is a cloned data directory: node {node} is already running at "
                f"{self._original}, and two nodes cannot have the same identity",
                hint="to add this host, run `orca join` with an empty directory (--data-dir); to move the node, stop "
                "the original first",
            )


async def check_before_rejoining(environment: Environment, clock: Clock, credentials: NodeCredentials) -> None:
    """Raise ConflictError on a clone. Each rejoin adds a certificate, and a few would displace the original's."""
    detector = CloneDetector(
        environment,
        clock,
        credentials,
        record=lambda *_, **__: None,
        state=ClusterState,
        address_of=lambda _: None,
        changed=Wakeup(),
    )
    await detector.check_before_listening()
