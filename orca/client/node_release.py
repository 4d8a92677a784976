"""Report that a node is too old, instead of the error that this causes. Does not import trio.

Responses do not carry the node's version. It is asked for only after a failure, so other calls take no longer.
"""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager, suppress

import msgspec

from orca.client.responses import Reader, decoded
from orca.errors import InvalidRequestError, NotFoundError, OrcaError, PeerProtocolError
from orca.release import check_node_release


class _Facts(msgspec.Struct, frozen=True, kw_only=True):
    name: str = ""
    version: str = ""


class _Node(msgspec.Struct, frozen=True, kw_only=True):
    """The part of `GET /v1/node` that every release sends."""

    facts: _Facts


@asynccontextmanager
async def rejecting_old_node(reader: Reader) -> AsyncGenerator[None]:
    """Replace the error of a call that the node did not understand with ConflictError, if that node is too old."""
    try:
        yield
    except (InvalidRequestError, NotFoundError, PeerProtocolError) as error:
        # A missing service is an everyday error. Only the one for a missing endpoint quotes a path.
        if not isinstance(error, NotFoundError) or "/v1/" in error.message:
            facts = await _read_facts(reader)
            check_node_release(facts.name, facts.version)
        raise


async def _read_facts(reader: Reader) -> _Facts:
    with suppress(OrcaError):  # the first error says more than a failure to explain it
        response = await reader.call("GET", "/v1/node")
        return decoded(response.body, _Node, "GET /v1/node").facts
    return _Facts()
