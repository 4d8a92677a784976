"""Commands for tokens, CAs, encrypted secrets and webhooks. None of them carries a plaintext secret."""

import msgspec

from consensus.state.commands.base import Change, CommandPart
from orca.model.access.roles_and_ca_states import ApiRole, NodeRole
from orca.model.ids import NodeId, ProjectName, SecretId, StateRevision, TokenId, WebhookId
from orca.model.units import WallMs


class CreateJoinToken(Change, frozen=True, kw_only=True, tag="create_join_token"):
    """Create a token that admits `uses` nodes until `expires_at_ms`. `secret_hash` is a SHA-256."""

    token: TokenId
    secret_hash: bytes
    expires_at_ms: WallMs
    uses: int = 1
    role: NodeRole = NodeRole.MEMBER
    note: str = ""


class RevokeJoinToken(Change, frozen=True, kw_only=True, tag="revoke_join_token"):
    """Revoke a join token."""

    token: TokenId


class CreateApiToken(Change, frozen=True, kw_only=True, tag="create_api_token"):
    """Create an API token. Empty `projects` means all; without `expires_at_ms` it never expires."""

    token: TokenId
    name: str
    secret_hash: bytes
    role: ApiRole
    projects: tuple[ProjectName, ...] = ()
    expires_at_ms: WallMs | None = None


class RevokeApiToken(Change, frozen=True, kw_only=True, tag="revoke_api_token"):
    """Revoke an API token. From schema 2, also disable the webhooks that it created."""

    token: TokenId


class PutAuthority(Change, frozen=True, kw_only=True, tag="put_authority"):
    """Add a CA that every node trusts. The first CA starts signing immediately.

    For an existing CA, replace its encrypted private key, under the same or a newer data key. `sealed_key` is the
    nonce, ciphertext and tag, under data key `key_version`.
    """

    authority: str
    certificate: bytes
    sealed_key: bytes
    key_version: int
    cross: bytes = b""


class PutIngressAuthority(Change, frozen=True, kw_only=True, tag="put_ingress_authority"):
    """Set the CA that signs ingress certificates. It is never trusted to identify nodes.

    For the existing CA, replace its encrypted private key, under the same or a newer data key. A different CA is
    replaced only if `replaces` names it.
    """

    authority: str
    certificate: bytes
    sealed_key: bytes
    key_version: int
    replaces: str = ""


class SetSigningAuthority(Change, frozen=True, kw_only=True, tag="sign_by"):
    """Sign new certificates with this CA. Certificates from the other CAs remain valid."""

    authority: str


class DropAuthority(Change, frozen=True, kw_only=True, tag="drop_authority"):
    """Stop trusting this CA and every certificate that it signed.

    Rejected while it is the signing CA and, unless `is_forced`, while a node has no certificate from another CA.
    """

    authority: str
    is_forced: bool = False


class PutDataKey(Change, frozen=True, kw_only=True, tag="put_data_key"):
    """Add a new version of the cluster's data key, wrapped for each node that may use it."""

    version: int
    wrapped: dict[NodeId, bytes]


class WrapDataKey(Change, frozen=True, kw_only=True, tag="wrap_data_key"):
    """Grant nodes access to a data key (`wrapped`) or remove it (`unwrap`)."""

    version: int
    wrapped: dict[NodeId, bytes] = msgspec.field(default_factory=dict)
    unwrap: tuple[NodeId, ...] = ()


class DropDataKey(Change, frozen=True, kw_only=True, tag="drop_data_key"):
    """Delete a data key that is unused and not the latest."""

    version: int


class EncryptedEntry(CommandPart, frozen=True, kw_only=True):
    """An encrypted value. `ciphertext` is the nonce, content and tag, under data key `key_version`.

    If `expected` is set, the secret must be at that version (0: it must not exist).
    """

    secret: SecretId
    key_version: int
    ciphertext: bytes
    expected: StateRevision | None = None


class PutSecrets(Change, frozen=True, kw_only=True, tag="put_secrets"):
    """Set secrets atomically; each gets a new version."""

    entries: tuple[EncryptedEntry, ...]


class ReencryptSecrets(Change, frozen=True, kw_only=True, tag="reseal_secrets"):
    """Re-encrypt secrets atomically under a newer data key. Versions are unchanged, and `expected` is required.

    From schema 3, `expected` may also be an earlier version that a revision pins.
    """

    entries: tuple[EncryptedEntry, ...]


class DeleteSecrets(Change, frozen=True, kw_only=True, tag="delete_secrets"):
    """Delete secrets atomically."""

    secrets: tuple[SecretId, ...]


class MoveSecret(Change, frozen=True, kw_only=True, tag="move_secret"):
    """Move one of Orca's own secrets out of reach of services; see `consensus.state.queries.secrets.own_secrets`.

    `entry` names the secret and its present version, and has the value encrypted for the new ID.
    """

    entry: EncryptedEntry


class CreateWebhook(Change, frozen=True, kw_only=True, tag="create_webhook"):
    """Deploy a branch when its Git host sends a webhook; see `WebhookRecord` for the fields."""

    webhook: WebhookId
    project: ProjectName
    repository: str
    branch: str
    domain: str
    secret: SecretId
    credentials: SecretId | None = None
    projects: tuple[ProjectName, ...] = ()
    prune: bool = False
    rehearse: bool = False
    directory: str = ""
    poll_s: int = 0


class SettleWebhook(Change, frozen=True, kw_only=True, tag="settle_webhook"):
    """Record the outcome of a deploy of `commit`. With an empty one, `error` is an obstacle that may pass."""

    webhook: WebhookId
    commit: str
    error: str = ""
    warnings: tuple[str, ...] = ()
    fingerprint: str = ""


class EnableWebhook(Change, frozen=True, kw_only=True, tag="enable_webhook"):
    """Enable a disabled webhook, limited to `projects`. The actor takes the place of its creator."""

    webhook: WebhookId
    projects: tuple[ProjectName, ...] = ()


class RemoveWebhook(Change, frozen=True, kw_only=True, tag="remove_webhook"):
    """Remove a webhook."""

    webhook: WebhookId


TokenCommand = CreateJoinToken | RevokeJoinToken | CreateApiToken | RevokeApiToken
AuthorityCommand = PutAuthority | PutIngressAuthority | SetSigningAuthority | DropAuthority
SecretCommand = PutDataKey | WrapDataKey | DropDataKey | PutSecrets | ReencryptSecrets | DeleteSecrets | MoveSecret
WebhookCommand = CreateWebhook | SettleWebhook | EnableWebhook | RemoveWebhook
