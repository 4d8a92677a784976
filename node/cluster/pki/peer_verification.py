"""Verify peer certificates, join offers and join requests. No I/O.

A certificate is valid if a cluster CA signed it, it is within its validity period, and the state lists it. A node that
has just started or was partitioned has a stale state, which lacks recent certificates. So while `is_current` is False
it also accepts a CA-signed certificate issued after the last change it knows of; otherwise a node whose peers all
renewed while it was offline could never catch up. Removed nodes are always rejected, and once the node has caught up
only the list counts. There is one exception: a node that found its listed certificate expired may present a newer one
that it issued for its registered key, or it could not reach any peer to get that certificate listed. That holds even if
its clock was ahead then.
"""

from collections.abc import Sequence
from typing import Final

from cryptography import x509

from consensus.state.cluster import ClusterState
from consensus.state.handlers.access.tokens import join_token_problem
from consensus.state.handlers.nodes import unfinished_replicas
from consensus.state.records.nodes import NodeRecord
from node.cluster.pki.cluster_ca import (
    BACKDATED_MS,
    certified_key,
    fingerprint_of,
    identity_in,
    is_signed_by,
    lifetime_of,
    load_certificate,
    read_request,
    show_time,
)
from node.cluster.pki.messages import JOIN_VERSION, JoinRequest, Offer
from orca.errors import ConflictError, ForbiddenError, InvalidRequestError, PeerProtocolError, RemovedError
from orca.model.access.join_token import JoinToken, hash_secret, short_fingerprint
from orca.model.ids import ClusterId, NodeId
from orca.model.units import WallMs

CLOCK_SKEW_MAX_MS: Final = 5 * 60_000
CHAIN_MAX: Final = 8
_NEW_TOKEN: Final = "create a new token with `orca token create` on a running cluster node"  # noqa: S105


# ------------------------------------------------------------------------------- on the mesh


def verify_certificate(
    certificate: bytes,
    state: ClusterState,
    anchors: Sequence[bytes],
    *,
    cluster: ClusterId,
    now_ms: WallMs,
    is_current: bool,
    earliest_ms: WallMs | None = None,
) -> NodeId:
    """Return the node that owns the certificate. Raises ForbiddenError with the reason if it is not valid.

    `anchors` are the trusted CA certificates (DER). Expiry goes by `earliest_ms`, the time without a doubtful jump
    ahead. Otherwise a node that boots with a wrong clock would reject the peers that can correct it.
    """
    if earliest_ms is None:
        earliest_ms = now_ms
    anchors = [anchor for anchor in anchors if earliest_ms <= lifetime_of(load_certificate(anchor))[1]]
    if not anchors:
        raise ForbiddenError(f"the cluster's CA has expired, as it is {show_time(now_ms)} here; check `date -u`")

    parsed = _parsed(certificate)
    named = identity_in(parsed)
    if named is None:
        raise ForbiddenError("the peer's certificate does not name a cluster node; it was not issued by Orca")
    if named[0] != cluster:
        raise ForbiddenError(f"{named[1]} belongs to cluster {named[0]}, this node to {cluster}")
    node = named[1]
    record = state.nodes.get(node)
    fingerprint = fingerprint_of(certificate)
    is_listed = record is not None and any(one.fingerprint == fingerprint for one in record.certificates)
    is_renewed_late = not is_listed and record is not None and _is_renewed_late(parsed, record, anchors, now_ms)

    # A known node's certificate has been issued, whatever the clocks say, so only its end matters.
    begins_ms = lifetime_of(parsed)[0]
    has_begun = is_listed or is_renewed_late or begins_ms <= now_ms
    _check_time(parsed, str(node), max(earliest_ms, begins_ms) if has_begun else now_ms)
    revoked = state.revoked.get(node)
    if revoked is not None:
        raise RemovedError(f"{revoked.name} ({node}) was removed from this cluster by {revoked.actor}")
    if is_listed:
        if not any(is_signed_by(parsed, load_certificate(anchor)) for anchor in anchors):
            raise ForbiddenError(f"the certificate of {node} was signed by a CA that this cluster no longer trusts")
        return node
    if is_renewed_late:
        return node
    if not is_current and begins_ms + BACKDATED_MS >= newest_known_ms(state):
        return node  # the TLS handshake verified its chain
    why = "is not a node of this cluster" if record is None else "presented a certificate that is no longer valid"
    raise ForbiddenError(f"{node} {why}; to rejoin it, {_NEW_TOKEN}")


def _is_renewed_late(
    certificate: x509.Certificate, record: NodeRecord, anchors: Sequence[bytes], now_ms: WallMs
) -> bool:
    """Return whether this certificate is for the node's registered key, and succeeds one that had expired."""
    issued_ms = lifetime_of(certificate)[0] + BACKDATED_MS
    have_all_expired = all(listed.not_after_ms < now_ms for listed in record.certificates)
    had_one_expired = any(listed.not_after_ms <= issued_ms for listed in record.certificates)
    return (
        bool(record.key)
        and certified_key(certificate) == record.key
        and (have_all_expired or had_one_expired)
        and any(is_signed_by(certificate, load_certificate(anchor)) for anchor in anchors)
    )


def newest_known_ms(state: ClusterState) -> int:
    """Return the time of the last audited change, by its proposer's clock; 0 for an empty state."""
    return state.audit[next(reversed(state.audit))].at_ms if state.audit else 0


def _parsed(certificate: bytes) -> x509.Certificate:
    try:
        return load_certificate(certificate)
    except PeerProtocolError as error:
        raise ForbiddenError(error.message) from error


def _check_time(certificate: x509.Certificate, whose: str, now_ms: WallMs) -> None:
    begins, ends = lifetime_of(certificate)
    if now_ms < begins:
        raise ForbiddenError(
            f"the certificate of {whose} is not valid until {show_time(begins)} and it is {show_time(now_ms)} "
            "here; one of the clocks is wrong: compare `date -u` on both hosts"
        )
    if now_ms > ends:
        raise ForbiddenError(
            f"the certificate of {whose} expired at {show_time(ends)} and it is {show_time(now_ms)} here; if the "
            "clock is correct (`date -u`), that node renews it, or else must rejoin with a token"
        )


# ------------------------------------------------------------------------- the joiner's side


def verify_offer(offer: Offer, leaf: bytes, token: JoinToken, peer: str, now_ms: WallMs) -> None:
    """Raise unless the server at `peer`, with certificate `leaf`, is a node of the cluster that issued `token`.

    Nothing may be sent to it before this returns.
    """
    if offer.version != JOIN_VERSION:
        raise PeerProtocolError(
            f"the node at {peer} uses join protocol version {offer.version}, this node uses {JOIN_VERSION}; "
            "install the same release on both"
        )
    shown = {short_fingerprint(fingerprint_of(one)): one for one in offer.authorities}
    root = shown.get(token.fingerprint)
    if root is None:
        raise ForbiddenError(
            f"the server at {peer} has CA {', '.join(shown) or 'none'}, but the token is for CA "
            f"{token.fingerprint}: it is another cluster, the token predates a CA rotation, or the connection is "
            "being intercepted. Nothing was sent",
            hint=f"check the address; if it is correct, {_NEW_TOKEN}",
        )
    certificate = _parsed(leaf)
    if not _chains_to(certificate, [*offer.cross, *offer.authorities], load_certificate(root)):
        raise ForbiddenError(
            f"the server at {peer} presents CA {token.fingerprint} but has no certificate from it: the "
            "connection is being intercepted, or it is no longer a node of that cluster. Nothing was sent",
            hint="join through another node, and check what is listening on that address",
        )
    named = identity_in(certificate)
    if named is None or named[0] != offer.cluster:
        raise ForbiddenError(f"the certificate of the node at {peer} is not for cluster {offer.cluster}")
    if abs(offer.wall_ms - now_ms) > CLOCK_SKEW_MAX_MS:
        raise clock_skew_error("this host", now_ms, f"the node at {peer}", offer.wall_ms)
    _check_time(certificate, f"the node at {peer}", now_ms)


def clock_skew_error(here: str, here_ms: int, there: str, there_ms: int) -> ForbiddenError:
    """Build the clock skew error, with both times and a hint."""
    apart_s = abs(here_ms - there_ms) // 1000
    return ForbiddenError(
        f"the clocks are {apart_s} s apart: it is {_shown(here_ms)} on {here} and {_shown(there_ms)} on {there}; "
        f"they must be within {CLOCK_SKEW_MAX_MS // 60_000} minutes for certificates to work",
        hint="compare `date -u` on both hosts and correct the wrong clock, for example with NTP",
    )


def _shown(at_ms: int) -> str:
    return show_time(min(max(at_ms, 0), 253_402_300_000_000))


def _chains_to(leaf: x509.Certificate, between: Sequence[bytes], root: x509.Certificate) -> bool:
    """Return whether `leaf` chains to `root` through the intermediates in `between`."""
    candidates = [load_certificate(one) for one in between[:CHAIN_MAX]]
    reached, left = [leaf], candidates
    for _ in range(3):
        if any(is_signed_by(one, root) for one in reached):
            return True
        nearer = [issuer for issuer in left if any(is_signed_by(one, issuer) for one in reached)]
        left = [one for one in left if one not in nearer]
        reached = nearer
    return False


# ------------------------------------------------------------------------- the member's side


def verify_token(request: JoinRequest, state: ClusterState, now_ms: WallMs) -> None:
    """Raise ForbiddenError for an invalid token. Only this failure counts toward the join throttle."""
    problem = join_token_problem(state, request.token, hash_secret(request.secret), now_ms)
    if problem:
        raise ForbiddenError(problem, hint=_NEW_TOKEN)


def verify_join_request(request: JoinRequest, state: ClusterState, cluster: ClusterId, now_ms: WallMs) -> str:
    """Validate a join request and return the joiner's key fingerprint.

    Call it after the token has been validated.
    """
    if request.version != JOIN_VERSION:
        raise PeerProtocolError(
            f"{request.name} uses join protocol version {request.version}, this node uses {JOIN_VERSION}; "
            "install the same release on both"
        )
    if abs(request.wall_ms - now_ms) > CLOCK_SKEW_MAX_MS:
        raise clock_skew_error(request.name[:64], request.wall_ms, "the cluster node", now_ms)
    if len(request.wrap_key) != 32:
        raise InvalidRequestError("the joining node did not send an X25519 key; retry the join")
    key = read_request(request.csr, cluster, request.node)
    revoked = state.revoked.get(request.node)
    if revoked is not None:
        raise ForbiddenError(
            f"{revoked.name} ({revoked.id}) was permanently removed from this cluster by {revoked.actor}",
            hint="start with an empty data directory (--data-dir) and a new token",
        )
    token, known = state.join_tokens[request.token], state.nodes.get(request.node)
    if known is not None and known.key != key:
        raise ForbiddenError(
            f"{request.node} is already a node of this cluster with another key, which is stored in its data directory"
        )
    comes_again = known is not None and any(one.node == request.node and one.key == key for one in token.redeemed)
    if token.uses_left < 1 and not comes_again:
        by = ", ".join(str(one.node) for one in token.redeemed[-3:])
        raise ForbiddenError(f"the join token {token.id} is used up (by {by})", hint=_NEW_TOKEN)
    other = next((one for one in state.nodes.values() if one.name == request.name and one.id != request.node), None)
    if other is not None:
        force = " --force" if unfinished_replicas(state, other.id) else ""
        raise ConflictError(
            f"another node is already named {request.name} ({other.id}). If its data is lost and this host replaces "
            f"it, run `orca nodes rm {other.name}{force}` on a node of the cluster, and join again. Otherwise choose "
            "another name with --name, or join with that node's data directory"
        )
    return key
