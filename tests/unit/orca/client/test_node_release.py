"""A node that is too old is named as such, and only a failed call asks for its version."""

from types import SimpleNamespace

import msgspec
import pytest

from orca.client import NodeAddress, NodeReads
from orca.errors import ConflictError, InvalidRequestError, NotFoundError, PeerProtocolError, UnauthorizedError
from tests.support.orca.commands.views import status


class Node:
    """Gives `outcome` for every path but that of its own description."""

    def __init__(self, version, outcome):
        self.version, self.outcome = version, outcome
        self.targets = []
        self.reads = NodeReads(NodeAddress(label="n1"), self)

    async def call(self, _method, target):
        self.targets.append(target)
        result = self.version if target == "/v1/node" else self.outcome
        if isinstance(result, Exception):
            raise result
        if target == "/v1/node":
            result = {"facts": {"name": "n1", "version": result}}
        return SimpleNamespace(status=200, body=msgspec.json.encode(result))


@pytest.mark.parametrize(
    ("outcome", "error"),
    [
        (NotFoundError("path '/v1/quorum' not found"), NotFoundError),
        (InvalidRequestError("unknown query parameter"), InvalidRequestError),
        ({"another": "form"}, PeerProtocolError),
    ],
)
async def test_only_an_old_node_replaces_the_error(outcome, error):
    with pytest.raises(ConflictError, match=r"n1 runs Orca 0\.6\.0"):
        await Node("0.6.0", outcome).reads.quorum()
    for version in ("0.7.0", "0.10.0", UnauthorizedError("no token")):
        with pytest.raises(error):
            await Node(version, outcome).reads.quorum()


async def test_missing_service_costs_no_second_call():
    node = Node("0.7.0", NotFoundError("there is no service shop/web"))
    with pytest.raises(NotFoundError):
        await node.reads.service("shop/web")
    assert len(node.targets) == 1


async def test_status_shows_an_old_node_without_a_second_call():
    reply = status()
    (view,) = reply.nodes
    old = msgspec.structs.replace(view, facts=msgspec.structs.replace(view.facts, version="0.6.0"))
    node = Node("0.6.0", msgspec.structs.replace(reply, nodes=(old,)))
    with pytest.raises(ConflictError, match=r"runs Orca 0\.6\.0"):
        await node.reads.status()
    assert node.targets == ["/v1/status"]
