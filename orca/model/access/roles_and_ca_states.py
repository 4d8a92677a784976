"""Roles of nodes and API tokens, and states of certificate authorities."""

import enum

import msgspec

from orca.model.ids import ProjectName, TokenId


class NodeRole(enum.Enum):
    """Role granted by a join token.

    A `member` may vote and hold the cluster's keys. A `worker` runs workloads and follows the log but never votes.
    """

    MEMBER = "member"
    WORKER = "worker"


class AuthorityState(enum.Enum):
    """Whether a cluster CA signs new certificates or is only still trusted."""

    SIGNING = "signing"
    TRUSTED = "trusted"


class ApiRole(enum.Enum):
    """Permissions of an API token: full access, changing services, or read-only."""

    ADMIN = "admin"
    DEPLOYER = "deployer"
    VIEWER = "viewer"


class Author(msgspec.Struct, frozen=True, kw_only=True):
    """Actor and origin of a change, as recorded in the audit log.

    `actor` is `token:<name>`, `sso:<user>`, `unix:<uid>`, `user:<name>`, `loopback` or `node:<id>`.
    """

    actor: str
    origin: str = ""


class TokenGrant(msgspec.Struct, frozen=True, kw_only=True):
    """Permissions of a valid API token. Empty `projects` means all projects. `user` is set for a sign-in."""

    token: TokenId
    name: str
    role: ApiRole
    projects: tuple[ProjectName, ...] = ()
    user: str = ""
