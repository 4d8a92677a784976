"""Records of tokens, users, certificate authorities, webhooks and the audit log."""

from consensus.state.records.base import Record
from orca.model.access.roles_and_ca_states import ApiRole, AuthorityState, NodeRole
from orca.model.ids import LogIndex, NodeId, ProjectName, SecretId, TokenId, WebhookId
from orca.model.units import WallMs


class Redemption(Record, frozen=True, kw_only=True):
    """One use of a join token."""

    node: NodeId
    key: str
    at_ms: WallMs


class JoinTokenRecord(Record, frozen=True, kw_only=True):
    """A join token. Only the SHA-256 of its secret is stored. For `owner` (schema 6), see `sso_users`."""

    id: TokenId
    secret_hash: bytes
    role: NodeRole
    uses_left: int
    expires_at_ms: WallMs
    created_at_ms: WallMs
    created_by: str
    note: str = ""
    redeemed: tuple[Redemption, ...] = ()
    owner: str = ""


class ApiTokenRecord(Record, frozen=True, kw_only=True):
    """An API token. Only the SHA-256 of its secret is stored. Empty `projects` means all.

    With `user` (schema 5), it is a session of single sign-on. For `owner` (schema 6), see `sso_users`.
    """

    id: TokenId
    name: str
    secret_hash: bytes
    role: ApiRole
    created_at_ms: WallMs
    created_by: str
    projects: tuple[ProjectName, ...] = ()
    expires_at_ms: WallMs | None = None
    user: str = ""
    owner: str = ""

    def is_expired(self, now_ms: WallMs) -> bool:
        """Return whether the token's lifetime is over."""
        return self.expires_at_ms is not None and now_ms >= self.expires_at_ms


class SsoUserRecord(Record, frozen=True, kw_only=True):
    """A user of single sign-on, with the address and groups of their last sign-in.

    It outlasts their sessions, because their webhooks and approvals must not end when they sign out.
    For `issuer`, `subject` and `former_names` (schema 6), see `sso_users`.
    """

    principals: tuple[str, ...]
    signed_in_at_ms: WallMs
    issuer: str = ""
    subject: str = ""
    former_names: tuple[str, ...] = ()


class AuthorityRecord(Record, frozen=True, kw_only=True):
    """A certificate authority of the cluster.

    `fingerprint` is the hex SHA-256 of `certificate` (DER, self-signed). `sealed_key` is its private key, encrypted
    with data key `key_version`. `cross` is a certificate for the same key signed by the previous CA, so that a node
    that missed a rotation can trust the new one; the first CA has none.
    """

    fingerprint: str
    certificate: bytes
    sealed_key: bytes
    key_version: int
    created_at_ms: WallMs
    state: AuthorityState = AuthorityState.TRUSTED
    cross: bytes = b""


class AuditRecord(Record, frozen=True, kw_only=True):
    """An audit log entry. `result` is `ok` or an error code.

    `count` is the number of identical occurrences that it represents.
    """

    index: LogIndex
    at_ms: WallMs
    actor: str
    action: str
    subject: str
    result: str
    origin: str = ""
    message: str = ""
    count: int = 1


class WebhookRecord(Record, frozen=True, kw_only=True):
    """A Git branch that is deployed to `project` whenever its host reports a change.

    The webhook arrives at `domain` and is authenticated with `secret`. Nodes fetch the branch with `credentials`. It
    has its creator's permissions: `projects`, or all if empty. `commit` is the last one deployed. `is_disabled`
    means that its creator has lost access (schema 2). For `owner` (schema 6), see `sso_users`.

    Since schema 7, it may deploy a `directory`, and check the branch every `poll_s`, for which it needs no `domain`.
    `head` is the last commit that it tried to deploy, with that deploy's `error` and `warnings`. `fingerprint` is the
    digest of the project's files in it. `fetch_error` is the obstacle since then, after which it tries again.
    """

    id: WebhookId
    project: ProjectName
    repository: str
    branch: str
    domain: str
    secret: SecretId
    created_at_ms: WallMs
    created_by: str
    credentials: SecretId | None = None
    projects: tuple[ProjectName, ...] = ()
    prune: bool = False
    commit: str = ""
    is_disabled: bool = False
    owner: str = ""
    rehearse: bool = False
    """Whether each of its deploys is an update. Since schema 6."""
    directory: str = ""
    poll_s: int = 0
    head: str = ""
    error: str = ""
    warnings: tuple[str, ...] = ()
    fingerprint: str = ""
    fetch_error: str = ""
