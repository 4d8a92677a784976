"""The caller identity that a node sends as the subject of a mesh stream when it forwards a request. No I/O."""

from typing import Final

import msgspec

from node.api.caller import Caller, caller_of
from orca.errors import UNREADABLE, ForbiddenError, PeerProtocolError, UnauthorizedError
from orca.model.access.roles_and_ca_states import ApiRole, TokenGrant
from orca.model.ids import NodeId, ProjectName, StateRevision, TokenId

BYTES_MAX: Final = 32 * 1024


class ForwardedIdentity(msgspec.Struct, frozen=True, kw_only=True):
    """The original caller of a forwarded request.

    `revision` is the state against which the forwarding node authenticated the caller; the receiver catches up to it
    before its own check. Unknown fields are ignored for forward compatibility.
    """

    actor: str
    origin: str
    role: ApiRole
    projects: tuple[ProjectName, ...] = ()
    token: TokenId | None = None
    revision: StateRevision
    only_project: ProjectName | None = None


def encode_identity(caller: Caller, revision: StateRevision) -> bytes:
    """Encode `caller` as a stream subject. It must be authenticated and not already forwarded."""
    assert caller.role is not None, "anonymous requests are not forwarded"
    assert not caller.is_relayed, "a request is forwarded only once"
    return msgspec.msgpack.encode(
        ForwardedIdentity(
            actor=caller.actor,
            origin=caller.origin,
            role=caller.role,
            projects=caller.projects,
            only_project=caller.only_project,
            token=caller.token,
            revision=revision,
        )
    )


def decode_identity(subject: bytes) -> ForwardedIdentity:
    """Decode a stream subject. Raises PeerProtocolError."""
    if len(subject) > BYTES_MAX:
        raise PeerProtocolError(f"forwarded identity is too large: {len(subject)} bytes (maximum {BYTES_MAX})")
    try:
        return msgspec.msgpack.decode(subject, type=ForwardedIdentity)
    except UNREADABLE as error:
        raise PeerProtocolError(f"invalid forwarded identity: {error}") from error


def verify_identity(passport: ForwardedIdentity, peer: NodeId, grant: TokenGrant | None) -> Caller:
    """Verify a forwarded identity and return the caller.

    For a token only the ID is trusted: its rights are `grant`, from this node's state, or None if it is invalid. Other
    callers were authenticated by `peer`, which is trusted as a cluster member, since its owner could propose any change
    anyway. Raises UnauthorizedError or ForbiddenError.
    """
    origin = f"{passport.origin} via node:{peer}"
    if passport.token is not None:
        if grant is None or grant.token != passport.token:
            raise UnauthorizedError(f"access denied for {passport.actor[:80]}: the token was revoked or has expired")
        caller = caller_of(grant, origin, is_relayed=True)
        # A project filter narrows the caller on the first node. It can never widen the grant.
        if passport.projects and all(caller.can_access(project) for project in passport.projects):
            return msgspec.structs.replace(caller, projects=passport.projects, only_project=passport.only_project)
        return caller
    if passport.actor.startswith(("token:", "sso:")):
        raise ForbiddenError(f"{peer} forwarded a request from {passport.actor[:80]} without its token ID")
    return Caller(
        actor=passport.actor,
        origin=origin,
        role=passport.role,
        projects=passport.projects,
        only_project=passport.only_project,
        is_relayed=True,
    )
