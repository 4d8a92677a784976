"""Store secrets encrypted, and decrypt them for the replicas that use them.

**Plaintext** exists only in the request that sets a value, in the process of a member or of a worker whose replica uses
it, and in that replica's environment (which Docker stores and shows to anyone with engine access) or private in-memory
file. The Raft log, snapshots and API responses hold ciphertext or nothing. Logs are masked (`log_secrets`) unless a
deployer asks for them unmodified, and so are alerts and probe results (`SecretValues.redactor`).

**Encryption** is AES-256-GCM with the cluster's data key, bound to the secret's ID so that ciphertexts cannot be
swapped (`Vault`). The data key is wrapped for each member. A worker has no key: it requests values from a member over
the mesh and gets only those that its replicas or the ingress need (`SecretSharing`). Secrets set on a worker are
forwarded to a member for encryption.

**A replica gets the versions that its revision pins** (`consensus.state.queries.secrets.pins`), at every start.
Changing a secret creates a new revision of every service that uses it, which rolls out according to its deploy section.
Ingress certificates are independent of replicas and apply immediately on every node. A replica whose secrets are
unavailable does not start: it reports the reason and retries.

**Credentials within specs**, such as a password in `env`, have no name or version. They are encrypted where they stand
(`spec_credentials`, `spec_encryption`), with a key that workers also get (`credential_keys`).
"""

from node.cluster.secrets.api_operations import SecretControl
from node.cluster.secrets.encryption_interface import Vault
from node.cluster.secrets.peer_rpc import SecretSharing
from node.cluster.secrets.resolver import SecretValues
from node.cluster.secrets.setup import Secrets

__all__ = ["SecretControl", "SecretSharing", "SecretValues", "Secrets", "Vault"]
