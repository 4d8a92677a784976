"""API bodies for join tokens, certificate authorities and node removal."""

import msgspec

from orca.model.access.roles_and_ca_states import AuthorityState, NodeRole
from orca.model.ids import NodeId, TokenId
from orca.model.observation import Observation
from orca.model.units import WallMs


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body."""


class CreateTokenRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Creates a join token for `uses` nodes that is valid for `ttl_s` seconds."""

    uses: int = 1
    ttl_s: float = 3600.0
    role: NodeRole = NodeRole.MEMBER
    note: str = ""


class TokenReply(_View, frozen=True):
    """A new join token. `token` is shown only once. `peer` is the responding node's join address."""

    observation: Observation
    token: str
    id: TokenId
    role: NodeRole
    uses: int
    expires_at_ms: WallMs
    peer: str

    def __repr__(self) -> str:
        return f"TokenReply(id={self.id})"


class JoinTokenView(_View, frozen=True):
    """A join token, without its secret. `nodes` joined with it."""

    id: TokenId
    role: NodeRole
    uses_left: int
    created_at_ms: WallMs
    created_by: str
    expires_at_ms: WallMs
    is_expired: bool
    nodes: tuple[str, ...] = ()
    note: str = ""


class TokensReply(_View, frozen=True):
    """Join tokens, newest first. Expired tokens are listed for a week."""

    observation: Observation
    tokens: tuple[JoinTokenView, ...]


class NodeRemoval(_View, frozen=True):
    """A removed node, with follow-up notes for the operator."""

    observation: Observation
    node: NodeId
    name: str
    notes: tuple[str, ...] = ()


class LeaveReply(_View, frozen=True):
    """Confirms that the node has left its cluster and is stopping."""

    observation: Observation


class LeaveNodeRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Makes the node leave its cluster. `force` proceeds even if replicas are assigned to it."""

    force: bool = False


class AuthorityView(_View, frozen=True):
    """A cluster CA. `nodes` counts its node certificates; `token_fingerprint` identifies it in join tokens."""

    fingerprint: str
    token_fingerprint: str
    state: AuthorityState
    created_at_ms: WallMs
    certificate: str
    nodes: int


class AuthoritiesReply(_View, frozen=True):
    """The trusted CAs, newest first. During a rotation, `waiting` lists the nodes without a new certificate.

    `ingress` is the ingress CA's certificate (PEM), or empty if there is none yet.
    """

    observation: Observation
    authorities: tuple[AuthorityView, ...]
    is_changing: bool = False
    waiting: tuple[str, ...] = ()
    ingress: str = ""
