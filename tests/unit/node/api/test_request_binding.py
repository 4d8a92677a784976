"""A request ID belongs to one caller and one request, and a retry is applied once, also beside older nodes."""

import itertools

import msgspec
import pytest

from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import AdmitNode, LabelNode
from node.api.request_binding import RequestBinder
from orca.errors import ConflictError
from orca.http import Request
from orca.model.placement_and_drain_view import LabelRequest


class Cluster:
    def __init__(self, schema):
        self.state = ClusterState(schema=schema)
        self._indexes = itertools.count(1)
        apply(self.state, next(self._indexes), AdmitNode(node="n-1", name="n1", schema=6, at_ms=1))

    def current_state(self):
        return self.state

    async def catch_up_if_possible(self):
        pass

    async def bind(self, actor, value, node=None):
        body = LabelRequest(labels={"key": value}, request_id="build-42")
        request = Request("POST", "/v1/nodes/n1/label", (), "", None)
        bound = await (node or RequestBinder(self)).bind(actor, request, body, msgspec.json.encode(body))
        return bound.request_id

    def commit(self, actor, value, request_id):
        command = LabelNode(request_id=request_id, actor=actor, at_ms=1, node="n-1", labels={"key": value})
        return apply(self.state, next(self._indexes), command)

    async def write(self, actor, value, node=None):
        """Return the stored value afterwards."""
        assert not self.commit(actor, value, await self.bind(actor, value, node)).error
        return self.state.nodes["n-1"].labels["key"]


@pytest.mark.parametrize("schema", [5, 6])
@pytest.mark.parametrize("before", ["other", "shop"], ids=["change", "no change"])
async def test_each_caller_of_an_id_is_applied_once_also_across_the_upgrade(schema, before):
    cluster = Cluster(schema)
    cluster.commit("token:blog", before, "earlier")
    assert await cluster.write("token:shop", "shop") == "shop"
    assert await cluster.write("token:blog", "blog") == "blog"
    assert await cluster.write("unix:0", "admin") == "admin"
    cluster.commit("unix:0", "later", "later")

    for cluster.state.schema in (schema, 6):
        for actor, value in (("token:shop", "shop"), ("token:blog", "blog"), ("user:root", "admin")):
            assert await cluster.write(actor, value) == "later"


@pytest.mark.parametrize("schema", [5, 6])
async def test_id_with_another_request_is_an_error(schema):
    cluster = Cluster(schema)
    node = RequestBinder(cluster) if schema == 5 else None
    await cluster.write("token:shop", "first", node)
    with pytest.raises(ConflictError, match="another request"):
        await cluster.write("token:shop", "second", node)
    assert await cluster.write("token:shop", "first", node) == "first"


async def test_log_decides_between_concurrent_requests_with_one_id():
    cluster = Cluster(6)
    ids = {value: await cluster.bind("token:shop", value) for value in ("first", "second")}
    errors = [cluster.commit("token:shop", value, ids[value]).error for value in ("first", "second", "first")]
    assert errors == ["", "conflict", ""]


async def test_older_nodes_find_the_given_id_and_nothing_new_in_the_state():
    cluster = Cluster(5)
    await cluster.write("token:shop", "shop")
    await cluster.write("token:blog", "blog")
    assert "build-42" in cluster.state.requests
    assert not cluster.state.request_digests
