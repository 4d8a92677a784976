"""Build this node's doctor report and the list of peers to probe."""

import os
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path

import msgspec
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from gossip.driver import split_host_port
from gossip.swim_and_serf_messages import Address
from node.cluster.membership import Membership
from node.cluster.pki.tls_credentials import NodeCredentials
from node.core.host.disks import disks_of
from node.core.network.listen_addresses import join_host_port
from node.mesh.driver import Mesh, MeshAddress
from node.monitoring.doctor.driver import Doctor, ProbeTarget
from node.store.lmdb_environment import Environment
from node.store.raft_log_file import SPARE_BYTES
from orca.config import GOSSIP_PORT
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import HostReport, ModelReport, NodeReport, TunnelReport
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import MemberView
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock
from orca.version import VERSION


class ReportBuilder:
    """Builds a fresh report per request. `facts` returns the current facts; `engine_directories` are Docker's.

    `names_problem` returns the reason why service discovery is limited to this host, if it is.
    `trusts_all_local_users` is whether every loopback client of the API is an admin. The API keeps `possible_relays`
    up to date.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        environment: Environment,
        data_path: Path,
        credentials: NodeCredentials,
        membership: Membership,
        *,
        facts: Callable[[], NodeFacts],
        engine_directories: Callable[[], tuple[str, ...]] = tuple,
        names_problem: Callable[[], str] = str,
        trusts_all_local_users: bool = False,
        possible_relays: Sequence[str] = (),
        address_problem: Callable[[], str] = str,
    ) -> None:
        self._environment = environment
        self._data_path = data_path
        self._credentials = credentials
        self._facts = facts
        self._membership = membership
        self._engine_directories = engine_directories
        self._names_problem = names_problem
        self._trusts_all_local_users = trusts_all_local_users
        self._possible_relays = possible_relays
        self._address_problem = address_problem

    async def make(self) -> NodeReport:
        """Return the report, without links."""
        return await trio.to_thread.run_sync(self._make)

    def _make(self) -> NodeReport:
        facts, usage = self._facts(), self._environment.usage()
        life = self._credentials.lifetime()
        return NodeReport(
            node=facts.id,
            name=facts.name,
            version=VERSION,
            at_ms=WallMs(0),
            runtimes=facts.runtimes,
            disks=tuple(disks_of(str(self._data_path), *self._engine_directories())),
            store_bytes=usage.used_bytes,
            store_bytes_max=usage.limit_bytes,
            certificate_starts_at_ms=life.not_before_ms,
            certificate_ends_at_ms=life.not_after_ms,
            is_gossip_sealed=self._membership.is_delegated or self._membership.is_sealed,
            names_problem=self._names_problem(),
            trusts_all_local_users=self._trusts_all_local_users,
            possible_relays=tuple(self._possible_relays),
            address_problem=self._address_problem(),
            dial_problem=facts.dial_problem,
            witness_problem=facts.witness_problem,
            store_problem=facts.store_problem or _space_problem(self._data_path),
        )


def _space_problem(path: Path) -> str:
    """Report a full disk even while changes still fit in the log's padding. Blocks."""
    try:
        disk = os.statvfs(path)
    except OSError as error:
        return f"cannot read {path}: {error.strerror}"
    blocks = disk.f_bfree if os.geteuid() == 0 else disk.f_bavail
    return f"the disk holding {path} is full" if disk.f_blocks and blocks * disk.f_frsize < SPARE_BYTES else ""


def probe_targets(
    own: NodeId,
    state: ClusterState,
    members: Iterable[MemberView],
    mesh_address: Callable[[NodeId], MeshAddress | None],
) -> list[ProbeTarget]:
    """Return every other node of the cluster, alive or not."""
    seen = {one.id: one for one in members if one.id is not None}
    found = []
    for node, record in sorted(state.nodes.items()):
        if node == own:
            continue
        member, mesh = seen.get(node), mesh_address(node)
        text = record.addresses.gossip if member is None else member.address
        found.append(
            ProbeTarget(
                node=node,
                name=record.name,
                gossip=Address(*split_host_port(text, GOSSIP_PORT)) if text else None,
                mesh="" if mesh is None else join_host_port(mesh.host, mesh.port),
                heard_age_ms=None if member is None else _heard_age_ms(member),
            )
        )
    return found


def make_doctor(  # noqa: PLR0913 - injected dependencies
    mesh: Mesh,
    clock: Clock,
    replica: ReplicaDriver,
    membership: Membership,
    own: ReportBuilder,
    tunnel: Callable[[], Awaitable[TunnelReport]],
    engine: Callable[[], Awaitable[ContainerEngine]],
    *,
    model: Callable[[], Awaitable[ModelReport]],
    host: Callable[[], Awaitable[HostReport]],
) -> Doctor:
    """Create this node's doctor."""

    def ways() -> list[ProbeTarget]:
        found = probe_targets(mesh.node, replica.state, membership.members(), membership.mesh_address)
        if not membership.is_delegated:
            return found
        return [msgspec.structs.replace(way, gossip=None) for way in found]

    async def report() -> NodeReport:
        checked: list[HostReport] = []

        async def check_host() -> None:
            checked.append(await host())

        async with trio.open_nursery() as nursery:
            nursery.start_soon(check_host)  # it and the model's test each take much of the time that a report has
            rest = msgspec.structs.replace(
                await own.make(), tunnel=await tunnel(), engine=await engine(), model=await model()
            )
        return msgspec.structs.replace(rest, host=checked[0])

    return Doctor(mesh, clock, ways=ways, codec=membership.codec, own=report)


def _heard_age_ms(member: MemberView) -> int | None:
    """Return the time since `member` was last seen; for one that is no longer probed, since it departed."""
    return member.state_age_ms if member.heard_age_ms is None and member.state.is_gone else member.heard_age_ms
