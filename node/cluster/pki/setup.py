"""Assemble the PKI components of one node."""

import base64
import os
from collections.abc import Callable, Iterable
from pathlib import Path

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import AdmitNode
from node.cluster.membership import Membership
from node.cluster.membership.gossip_state_store import GossipStore
from node.cluster.pki.api_names import valid_names
from node.cluster.pki.api_operations import PkiService
from node.cluster.pki.bootstrap import bootstrap_locally, commit_bootstrap
from node.cluster.pki.certificate_and_key_rotation import PkiController
from node.cluster.pki.certificate_issuer import Issuer
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.gossip_key_distribution import GOSSIP_KEY_BYTES
from node.cluster.pki.join_protocol import JoinServer
from node.cluster.pki.local_key_store import KeyStore, NodeKeys, OwnTrust
from node.cluster.pki.local_node_removal import Removal
from node.cluster.pki.messages import PEERS_MAX, GossipKeys, PeerAddress
from node.cluster.pki.peer_rpc import PkiRpc
from node.cluster.pki.tls_credentials import NodeCredentials
from node.cluster.replication.voter_controller import VoterController
from node.core.network.listen_addresses import api_names, split_host_port
from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import Mesh, MeshAddress
from node.store.lmdb_environment import Environment
from node.store.node_identity import Identity, read_identity, start_identity
from orca.config import NodeConfig
from orca.errors import ForbiddenError
from orca.model.ids import NodeId
from orca.model.observation import Observation
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock, IdSource


class StartupTrust:
    """The node's identity, keys and certificate, loaded before any component starts."""

    def __init__(self, config: NodeConfig, environment: Environment, clock: Clock, ids: IdSource, name: str) -> None:
        """Load the stored identity, or bootstrap a new cluster if there is none. Blocks.

        Raises ForbiddenError if the node has left its cluster or was never admitted, and StoreCorruptError.
        """
        self.kept = KeyStore(environment)
        self.api_names = valid_names(api_names(config))
        present = read_identity(environment)
        self.keys: NodeKeys = self.kept.load_or_create_keys(ids, None if present is None else present.node)
        self.identity: Identity = start_identity(environment, ids, name, node=self.keys.node)
        own = self.kept.own()
        if own is None and self.identity.is_founder:
            gossip = GossipStore(environment)
            if not gossip.keys():
                gossip.save_keys_blocking(new_gossip_keys(config))
            own = bootstrap_locally(self.kept, self.identity.cluster, self.keys, clock, self.api_names)
        if own is None or own.has_left:
            raise _not_a_member_error(environment.data_path, self.identity, has_left=own is not None)
        self.own: OwnTrust = own

    @property
    def seeds(self) -> tuple[str, ...]:
        """The gossip addresses of the peers known when this node joined."""
        return tuple(peer.gossip for peer in self.own.peers if peer.gossip)


def new_gossip_keys(config: NodeConfig) -> tuple[bytes, ...]:
    """Return the gossip keys of a new cluster; empty if `config` disables encryption."""
    if not config.gossip.encrypt:
        return ()
    key = config.gossip.key
    return (base64.b64decode(key) if key else os.urandom(GOSSIP_KEY_BYTES),)


def _not_a_member_error(data_path: Path, identity: Identity, *, has_left: bool) -> ForbiddenError:
    why = "has left it" if has_left else "has no certificate for it"
    return ForbiddenError(
        f"the node in {data_path.parent.parent} ({identity.node}) belonged to cluster {identity.cluster} but {why}",
        hint=(
            "to rejoin, run `orca token create` on a cluster node and `orca join PEER` here; or join with an empty "
            "directory (--data-dir)"
        ),
    )


class LocalTrust:
    """The credentials and data keys that gossip and the mesh need before Raft exists."""

    def __init__(
        self, started: StartupTrust, clock: Clock, state: Callable[[], ClusterState], is_current: Callable[[], bool]
    ) -> None:
        self.started = started
        self._state = state
        cluster = started.identity.cluster
        self.data_keys = DataKeys(cluster, started.keys, state)
        self.credentials = NodeCredentials(
            cluster, started.keys, started.own, state=state, clock=clock, is_current=is_current
        )

    def belongs(self, node: NodeId) -> bool:
        """Return whether `node` is in the cluster. While the local state is empty, any node may be."""
        nodes = self._state().nodes
        return not nodes or node in nodes

    def removed_at(self, node: NodeId) -> WallMs | None:
        """Return when `node` was removed; None if it was not, or has rejoined."""
        state = self._state()
        gone = state.revoked.get(node) if node not in state.nodes else None
        return None if gone is None else gone.at_ms

    def address_of(self, node: NodeId) -> MeshAddress | None:
        """Return the last known mesh address of `node`, from its registration or from the join response."""
        record = self._state().nodes.get(node)
        told = next((one.mesh for one in self.started.own.peers if one.node == node), "")
        address = split_host_port((record.addresses.mesh if record is not None else "") or told)
        return MeshAddress(*address) if address is not None and address[1] else None


class Trust:
    """The components that issue certificates, admit nodes and rotate keys."""

    def __init__(  # noqa: PLR0913 - composition
        self,
        local: LocalTrust,
        replica: ReplicaDriver,
        mesh: Mesh,
        membership: Membership,
        group: VoterController,
        *,
        clock: Clock,
        ids: IdSource,
        others: Callable[[], Iterable[NodeId]],
        fed_age_s: Callable[[], float],
        decided: Wakeup,
    ) -> None:
        self.started, self.credentials, self.data_keys = local.started, local.credentials, local.data_keys
        self._clock, self._ids = clock, ids
        self._replica, self._membership = replica, membership
        issuer = Issuer(self.credentials.cluster, self.data_keys, replica, self._clock, self._ids)
        self.service = PkiRpc(
            self.started.keys.node,
            mesh,
            replica,
            issuer,
            group,
            self._clock,
            self._ids,
            gossip_keys=self._gossip_keys,
            others=lambda: self._reachable(others),
        )
        self.join_server = JoinServer(
            self.credentials,
            self.data_keys,
            issuer,
            replica,
            self._clock,
            gossip_keys=self._gossip_keys,
            peers=lambda: self._peers(others),
        )
        self.controller = PkiController(
            kept=self.started.kept,
            credentials=self.credentials,
            data_keys=self.data_keys,
            issuer=issuer,
            service=self.service,
            replica=replica,
            mesh=mesh,
            membership=membership,
            clock=self._clock,
            ids=self._ids,
            others=others,
            fed_age_s=fed_age_s,
            decided=decided,
            api_names=self.started.api_names,
        )

    def control(
        self,
        removal: Removal,
        observation: Callable[[], Observation],
        mesh_address: Callable[[], str],
        stop: Callable[[], None],
    ) -> PkiService:
        """Build the service behind the PKI endpoints."""
        return PkiService(
            self.credentials,
            self.started.kept,
            self.data_keys,
            self.service,
            self._replica,
            self._clock,
            self._ids,
            removal=removal,
            observation=observation,
            mesh_address=mesh_address,
            leave_gossip=self._membership.leave,
            plain_agents=self._membership.plain_agents,
            stop=stop,
        )

    async def bootstrap(self, introduction: AdmitNode) -> None:
        """Commit the bootstrap data to the state; does nothing unless this node created the cluster."""
        started = self.started
        await commit_bootstrap(
            started.kept, started.own, started.keys, self.data_keys, self._replica, self._clock, introduction
        )

    def _gossip_keys(self) -> GossipKeys:
        return self.controller.gossip.offered

    def _reachable(self, others: Callable[[], Iterable[NodeId]]) -> list[NodeId]:
        """Return the live peers, or all peers if gossip knows none: the gossip key may have changed."""
        own = self.started.keys.node
        return list(others()) or [node for node in self._replica.state.nodes if node != own]

    def _peers(self, others: Callable[[], Iterable[NodeId]]) -> tuple[PeerAddress, ...]:
        """Return the peer addresses for a joining node, starting with this node's."""
        own = self.started.keys.node
        nodes = self._replica.state.nodes
        chosen = [own, *(node for node in others() if node != own)][:PEERS_MAX]
        return tuple(
            PeerAddress(node=node, mesh=nodes[node].addresses.mesh, gossip=nodes[node].addresses.gossip)
            for node in chosen
            if node in nodes
        )
