"""Bind the `request_id` of a change to its caller and its content; see `consensus.state.request_ids`."""

import hashlib
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress

import msgspec

from consensus.state.handlers.results_and_validation import NAME_MAX
from consensus.state.request_ids import REUSED, bound_id, first_actor, is_reused, owner_of
from node.core.state.freshness import StateReader
from node.core.state.proposer import RESERVED_PREFIXES
from orca.errors import UNREADABLE, ConflictError
from orca.http import Request
from orca.model.ids import RequestId

type DigestKeys = Callable[[], Awaitable[list[bytes]]]


class RequestBinder:
    """Chooses the ID under which a request is applied."""

    def __init__(self, reader: StateReader, keys: DigestKeys | None = None) -> None:
        self._reader = reader
        self._keys = keys
        self._own_key = os.urandom(32)
        """Stands in while this node has no key of the cluster. Only this node then recognizes a retry."""

    async def bind[S: msgspec.Struct](self, actor: str, request: Request, values: S, content: bytes) -> S:
        """Return the query or body `values` with that ID. `content` is the JSON body. Raises ConflictError."""
        given: RequestId | None = getattr(values, "request_id", None)
        if not given or len(given) > NAME_MAX or given.startswith(RESERVED_PREFIXES):
            return values  # an invalid ID is rejected when it is proposed

        bound = await self._bound_id(actor, given, hashlib.sha256(_canonical(request, content)).digest())
        return msgspec.structs.replace(values, request_id=self._choose(actor, given, bound))

    async def _bound_id(self, actor: str, given: RequestId, request: bytes) -> RequestId:
        """Bind with the newest key, unless this is a retry of a request that was bound with another."""
        keys = [] if self._keys is None else await self._keys()
        candidates = [bound_id(actor, given, request, key) for key in (*keys, self._own_key)]
        state = self._reader.current_state()
        applied = [bound for bound in candidates if bound in state.requests]
        fitting = [bound for bound in candidates if not is_reused(state.request_digests, bound)]
        return (applied or fitting or candidates)[0]

    def _choose(self, actor: str, given: RequestId, bound: RequestId) -> RequestId:
        state = self._reader.current_state()
        if is_reused(state.request_digests, bound):
            raise ConflictError(REUSED)

        # Earlier releases stored an ID as it was given. A retry of such a request must not be applied again.
        if bound not in state.requests and given in state.requests:
            is_own = owner_of(first_actor(state, given) or actor) == owner_of(actor)
            return given if is_own else bound
        return bound


def _canonical(request: Request, content: bytes) -> bytes:
    """Return the request without the order of its keys and its spacing, which a retry may change.

    The decoded body would not do: it has the defaults of this release.
    """
    with suppress(*UNREADABLE):
        content = msgspec.json.encode(msgspec.json.decode(content), order="sorted")
    return msgspec.json.encode((request.method, request.segments, sorted(request.query))) + content
