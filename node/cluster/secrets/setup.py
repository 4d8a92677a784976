"""Assemble the secrets components of one node: resolver, peer RPC, API service and key rotation."""

from collections.abc import Callable, Iterable

from consensus.driver import ReplicaDriver
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.rotation_policy import is_wrapper
from node.cluster.secrets.api_operations import SecretControl
from node.cluster.secrets.key_rotation import ExposedKeyRotator, KeyRotation
from node.cluster.secrets.own_secret_migration import OwnSecretMigration
from node.cluster.secrets.peer_rpc import SecretSharing
from node.cluster.secrets.resolver import SecretValues
from node.core.proposer import Proposer
from node.mesh.driver import Mesh
from orca.clock_rng_ids import Clock, IdSource
from orca.model.ids import NodeId
from orca.model.roles_and_ca_states import Author, NodeRole


class Secrets:
    """The secrets components. `others` returns the other live nodes."""

    def __init__(
        self,
        replica: ReplicaDriver,
        mesh: Mesh,
        data_keys: DataKeys,
        clock: Clock,
        ids: IdSource,
        *,
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        def members() -> list[NodeId]:
            nodes = replica.state.nodes
            return [one for one in others() if one in nodes and nodes[one].role is NodeRole.MEMBER]

        def sealers() -> tuple[NodeId, ...]:
            return () if data_keys.can_open(data_keys.newest) else tuple(members())

        def is_responsible() -> bool:
            state, alive = replica.state, frozenset(others())
            return bool(state.data_keys) and is_wrapper(state, data_keys.newest, data_keys.node, replica.leader, alive)

        by = Author(actor=f"node:{data_keys.node}")
        self.migration = OwnSecretMigration(Proposer(replica, clock, ids), data_keys, by, is_responsible)
        self.sharing = SecretSharing(lambda: replica.state, mesh, members=members, values=lambda: self.values)
        self.values: SecretValues = SecretValues(lambda: replica.state, data_keys, self.sharing)
        rotation = KeyRotation(replica, data_keys, clock, ids)
        self.control = SecretControl(replica, data_keys, clock, rotation, sealers=sealers)
        self.keeper = ExposedKeyRotator(data_keys.node, replica, rotation, clock, others=others)
