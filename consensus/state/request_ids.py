"""Tell a retry from another request with the same ID.

The API replaces a caller's ID by a *bound* one, `KEY-DIGEST`. The key stands for the caller and its ID, and the digest
for the request. Only a true retry therefore finds an earlier outcome, and a known key with another digest is an error.
"""

import hashlib
import hmac
import re
from itertools import chain
from typing import Final

from consensus.state.cluster import REQUESTS_KEPT, ClusterState, trim
from orca.model.ids import RequestId

REUSED: Final = "this request_id was already used for another request; nothing was changed, so send it with a new ID"
_BOUND: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{12})")


def owner_of(actor: str) -> str:
    """Return whose IDs `actor` uses. Admins without a token share theirs, because each node names them differently."""
    return actor if actor.startswith(("token:", "sso:")) else "local"


def bound_id(actor: str, given: RequestId, request: bytes, secret: bytes) -> RequestId:
    """Return the bound ID. Without `secret`, it cannot confirm a guess at a password in `request`."""
    identity = f"{owner_of(actor)}\0{given}\0".encode()
    key = hashlib.sha256(identity).hexdigest()[:16]
    digest = hmac.new(secret, identity + request, "sha256").hexdigest()[:12]
    return RequestId(f"{key}-{digest}")


def is_reused(digests: dict[str, str], request_id: RequestId) -> bool:
    """Return whether `digests` has another request under the key of a bound ID."""
    bound = _BOUND.fullmatch(request_id)
    return bound is not None and digests.get(bound[1], bound[2]) != bound[2]


def record_digest(digests: dict[str, str], request_id: RequestId) -> None:
    """Remember the request of a bound ID. Other IDs are ignored."""
    if bound := _BOUND.fullmatch(request_id):
        digests[bound[1]] = bound[2]
        trim(digests, REQUESTS_KEPT)


def first_actor(state: ClusterState, request_id: RequestId) -> str | None:
    """Return who used an ID of `state.requests`; None if the audit log no longer says.

    An outcome does not name its actor. But each has an audit record, and those that share a revision were applied one
    after the other, from the log index of that revision on.
    """
    revision = state.requests[request_id].revision
    position = [known for known, outcome in state.requests.items() if outcome.revision == revision].index(request_id)

    records = chain(state.audit.values(), state.refusals.values())
    # A node registers itself without an ID.
    later = [record for record in records if record.index >= revision and record.action != "admit_node"]
    later.sort(key=lambda record: record.index)
    return later[position].actor if position < len(later) else None
