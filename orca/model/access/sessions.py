"""API bodies for dashboard sessions."""

from typing import Final

import msgspec

from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import ProjectName

RELAY_ALPN: Final = "orca-relay/1"
"""HTTP/1.1 that `orca web` forwards. The node does not grant such a connection the rights of the forwarding user."""
RELAY_HEADER: Final = "orca-relay"
"""Has the same effect without TLS, from the request that carries it to the end of the connection."""


class LoginCodeReply(msgspec.Struct, frozen=True, kw_only=True):
    """A code that `POST /v1/session` on the same node accepts once, within `ttl_s`, as a bearer token."""

    code: str
    ttl_s: int


class SessionReply(msgspec.Struct, frozen=True, kw_only=True):
    """The caller's identity. `projects` is empty if it may access all projects.

    `secret` is the bearer token of a new session. It is returned only once.
    """

    actor: str
    role: ApiRole
    projects: tuple[ProjectName, ...] = ()
    secret: str = ""
