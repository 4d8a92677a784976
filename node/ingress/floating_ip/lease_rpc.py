"""Ask the leader for the lease of a floating IP, and other nodes for their promises."""

import enum
import errno
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
import trio

from consensus.state.commands import AcquireLease, LeaseRef, ReleaseLeases
from consensus.state.records.leases import LeaseRecord
from node.cluster.setup import ClusterServices
from node.core.network.listen_addresses import split_host_port
from node.ingress.floating_ip.tenure import LEASE_MS, RELOAD_LEASE_MS
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_all
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError, NotLeaderError, OrcaError
from orca.model.ids import LeaseName, NodeId

CALL_S: Final = 3.0
PROMISES_S: Final = 1.0
_IP_RECVERR: Final = (socket.AF_INET, socket.IPPROTO_IP, 11)
_IPV6_RECVERR: Final = (socket.AF_INET6, socket.IPPROTO_IPV6, 25)


class Action(enum.Enum):
    """The kinds of request."""

    HOLD = "hold"
    HOLD_FOR_RELOAD = "hold_for_reload"
    END_RELOAD = "end_reload"
    RELEASE = "release"
    PROMISE = "promise"


class _Request(msgspec.Struct, frozen=True):
    """`holder` names one tenure, so that a late release cannot end the next one."""

    action: Action
    address: str
    holder: str = ""


_read_request: Final = reader(msgspec.msgpack.Decoder(_Request), "floating IP request")
_read_response: Final = reader(msgspec.msgpack.Decoder(bool), "floating IP response")


def _lease_names(address: str) -> tuple[LeaseName, LeaseName]:
    return LeaseName(f"@floating-ip/{address}"), LeaseName(f"@floating-ip/{address}/reload")


class FloatingLeases:
    """Server and client. `promise` makes this node's promise for an address."""

    def __init__(self, node: NodeId, cluster: ClusterServices, promise: Callable[[str], bool]) -> None:
        self._node = node
        self._cluster = cluster
        self._replica = cluster.replica
        self._promise = promise
        self._rpc = Rpc(
            cluster.mesh, Purpose.FLOATING_IP, self._handle, _read_request, _read_response, timeout_s=CALL_S
        )
        self.serve = self._rpc.serve

    def leases(self, address: str) -> list[LeaseRecord]:
        """Return the leases of an address in the local state."""
        leases = self._replica.state.leases
        return [leases[name] for name in _lease_names(address) if name in leases]

    async def ask_leader(self, action: Action, address: str, holder: str) -> bool | None:
        """Return whether the leader agrees, or None if it does not respond or is replaced meanwhile."""
        leader, regrouped, answer = self._replica.leader, self._cluster.changes.regrouped, None
        if leader is None:
            return None

        async def cancel_on_election() -> None:
            while self._replica.leader == leader:
                await regrouped.wait(regrouped.count)
            scope.cancel()

        with trio.CancelScope() as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cancel_on_election)
                with suppress(OrcaError):
                    answer = await self._rpc.call(leader, _Request(action, address, holder))
                scope.cancel()
        return answer

    async def collect_promises(self, address: str) -> bool:
        """Return whether every other node promises not to take the address, or is known not to run."""
        nodes = dict(self._replica.state.nodes)
        others, request = sorted(nodes.keys() - {self._node}), _Request(Action.PROMISE, address)

        async def ask(node: NodeId) -> bool:
            return await _is_refused(nodes[node].addresses.mesh) or await self._rpc.call(node, request)

        promises = await ask_all(others, ask, PROMISES_S)
        return all(promises.get(node, False) for node in others)

    async def _handle(self, peer: NodeId, request: _Request) -> bool:
        address, proposer = request.address, self._cluster.proposer
        main, reload = _lease_names(address)
        if request.action in {Action.RELEASE, Action.END_RELOAD}:
            refs = tuple(
                LeaseRef(lease=one.name, epoch=one.epoch)
                for one in self.leases(address)
                if one.holder == request.holder and (one.name == reload or request.action is Action.RELEASE)
            )
            await proposer.commit(ReleaseLeases(node=peer, leases=refs, at_ms=proposer.clock.wall()))
            return True
        if request.action is Action.PROMISE:
            return self._is_free_for(peer, address) and self._promise(address)
        try:
            if request.action is Action.HOLD_FOR_RELOAD:
                await self._acquire(peer, request, reload, RELOAD_LEASE_MS)
            await self._acquire(peer, request, main, LEASE_MS)
        except ConflictError:
            return False
        return self._is_free_for(peer, address)

    def _is_free_for(self, peer: NodeId, address: str) -> bool:
        return address in self._replica.state.floating_ips and all(one.node == peer for one in self.leases(address))

    async def _acquire(self, peer: NodeId, request: _Request, lease: LeaseName, ttl_ms: int) -> None:
        clock_ms, proposer = self._replica.lease_time_ms(), self._cluster.proposer
        if clock_ms is None:
            raise NotLeaderError("this node is not the leader and cannot grant a floating IP")
        if not self._is_free_for(peer, request.address):
            raise ConflictError("the floating IP was removed, or another node holds it")
        at_ms = proposer.clock.wall()
        await proposer.commit(
            AcquireLease(lease=lease, node=peer, holder=request.holder, ttl_ms=ttl_ms, clock_ms=clock_ms, at_ms=at_ms)
        )


async def _is_refused(mesh_address: str) -> bool:
    """Return whether a connection is reset. A firewall's ICMP error has the same errno, but is also queued."""
    address = split_host_port(mesh_address)
    if address is None:
        return False
    family, level, option = _IPV6_RECVERR if ":" in address[0] else _IP_RECVERR
    with suppress(OSError), socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
        probe.setsockopt(level, option, 1)
        probe.connect_ex(address)
        await trio.lowlevel.wait_writable(probe)
        try:
            probe.recvmsg(1, 0, socket.MSG_ERRQUEUE)
        except BlockingIOError:
            return probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNREFUSED
    return False
