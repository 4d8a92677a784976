"""Assemble the secrets components of one node: resolver, peer RPC, API service and key rotation."""

from collections.abc import Callable, Iterable

from consensus.driver import ReplicaDriver
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.rotation_policy import is_wrapper
from node.cluster.secrets.api_operations import SecretControl
from node.cluster.secrets.credential_keys import CredentialKeys
from node.cluster.secrets.key_rotation import ExposedKeyRotator, KeyRotation
from node.cluster.secrets.log_secrets import LogSecrets
from node.cluster.secrets.own_secret_migration import OwnSecretMigration
from node.cluster.secrets.peer_rpc import SecretSharing
from node.cluster.secrets.project_variables import VariableStore
from node.cluster.secrets.resolver import SecretValues
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.cluster.secrets.spec_encryption import SpecEncryption
from node.core.state.proposer import Proposer
from node.mesh.driver import Mesh
from node.store.lmdb_environment import Environment
from orca.model.access.roles_and_ca_states import Author, NodeRole
from orca.model.ids import NodeId, SecretId, ServiceId
from orca.timing.clock_rng_ids import Clock, IdSource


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
        environment: Environment | None = None,
    ) -> None:
        def members() -> list[NodeId]:
            nodes = replica.state.nodes
            return [one for one in others() if one in nodes and nodes[one].role is NodeRole.MEMBER]

        def sealers() -> tuple[NodeId, ...]:
            return () if data_keys.can_open(data_keys.newest) else tuple(members())

        def is_responsible() -> bool:
            state, alive = replica.state, frozenset(others())
            return bool(state.data_keys) and is_wrapper(state, data_keys.newest, data_keys.node, replica.leader, alive)

        async def fetch(secret: SecretId) -> bytes:
            return (await self.sharing.ask_for_ingress(ServiceId(""), (secret,)))[secret]

        proposer = Proposer(replica, clock, ids)
        keys = CredentialKeys(proposer, data_keys, environment, fetch)
        self.credentials = SpecCredentials(lambda: replica.state, keys)
        self.spec_encryption = SpecEncryption(proposer, self.credentials, is_responsible)
        by = Author(actor=f"node:{data_keys.node}")
        self.migration = OwnSecretMigration(proposer, data_keys, by, is_responsible)
        self.sharing: SecretSharing = SecretSharing(
            lambda: replica.state, mesh, members=members, values=lambda: self.values, create_if_due=keys.create_if_due
        )
        self.values: SecretValues = SecretValues(lambda: replica.state, data_keys, self.sharing, self.credentials)
        self.in_logs = LogSecrets(lambda: replica.state, data_keys, self.values, mesh, members)
        rotation = KeyRotation(replica, data_keys, clock, ids)
        self.control = SecretControl(replica, data_keys, clock, rotation, sealers=sealers)
        self.variables = VariableStore(proposer, data_keys)
        self.keeper = ExposedKeyRotator(data_keys.node, replica, rotation, clock, others=others)
