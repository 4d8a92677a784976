"""A request ID belongs to one caller and one request, and a retry is applied once."""

import itertools
from types import SimpleNamespace

import msgspec
import pytest

from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import AdmitNode, LabelNode, PutDataKey
from consensus.state.commands.base import SCHEMA
from node.api.request_binding import RequestBinder
from node.cluster.secrets.credential_keys import CredentialKeys
from node.cluster.secrets.spec_credentials import SpecCredentials
from orca.errors import ConflictError
from orca.http import Request
from orca.model.nodes.placement import LabelRequest


class Cluster:
    def __init__(self):
        self.state = ClusterState(schema=SCHEMA)
        self.keys = [b"first"]
        self._indexes = itertools.count(1)
        apply(self.state, next(self._indexes), AdmitNode(node="n-1", name="n1", schema=SCHEMA, at_ms=1))

    async def request_keys(self):
        return self.keys

    def current_state(self):
        return self.state

    async def bind(self, actor, value, node=None):
        body = LabelRequest(labels={"key": value}, request_id="build-42")
        request = Request("POST", "/v1/nodes/n1/label", (), "", None)
        bound = await (node or RequestBinder(self, self.request_keys)).bind(
            actor, request, body, msgspec.json.encode(body)
        )
        return bound.request_id

    def commit(self, actor, value, request_id):
        command = LabelNode(request_id=request_id, actor=actor, at_ms=1, node="n-1", labels={"key": value})
        return apply(self.state, next(self._indexes), command)

    async def write(self, actor, value, node=None):
        """Return the stored value afterwards."""
        assert not self.commit(actor, value, await self.bind(actor, value, node)).error
        return self.state.nodes["n-1"].labels["key"]


@pytest.mark.parametrize("before", ["other", "shop"], ids=["change", "no change"])
async def test_each_caller_of_an_id_is_applied_once(before):
    cluster = Cluster()
    cluster.commit("token:blog", before, "earlier")
    assert await cluster.write("token:shop", "shop") == "shop"
    assert await cluster.write("token:blog", "blog") == "blog"
    assert await cluster.write("unix:0", "admin") == "admin"
    cluster.commit("unix:0", "later", "later")

    for actor, value in (("token:shop", "shop"), ("token:blog", "blog"), ("user:root", "admin")):
        assert await cluster.write(actor, value) == "later"


async def test_id_that_an_earlier_release_stored_unbound_is_a_retry_only_for_its_caller():
    cluster = Cluster()
    cluster.commit("token:shop", "shop", "build-42")
    assert await cluster.write("token:blog", "blog") == "blog"
    assert await cluster.write("token:shop", "shop") == "blog"


async def test_id_with_another_request_is_an_error():
    cluster = Cluster()
    await cluster.write("token:shop", "first")
    with pytest.raises(ConflictError, match="another request"):
        await cluster.write("token:shop", "second")
    assert await cluster.write("token:shop", "first") == "first"


async def test_log_decides_between_concurrent_requests_with_one_id():
    cluster = Cluster()
    ids = {value: await cluster.bind("token:shop", value) for value in ("first", "second")}
    errors = [cluster.commit("token:shop", value, ids[value]).error for value in ("first", "second", "first")]
    assert errors == ["", "conflict", ""]


@pytest.mark.parametrize("keys", [[b"other"], []])
async def test_digest_cannot_be_computed_without_the_key(keys):
    cluster = Cluster()
    stored = await cluster.bind("token:shop", "password")
    cluster.keys = keys
    assert await cluster.bind("token:shop", "password") != stored


@pytest.mark.parametrize("keys", [[b"first"], []])
async def test_retry_is_recognized_after_a_new_key(keys):
    cluster = Cluster()
    cluster.keys = keys
    node = RequestBinder(cluster, cluster.request_keys)
    await cluster.write("token:shop", "shop", node)
    await cluster.write("token:blog", "blog", node)
    cluster.commit("unix:0", "later", "later")

    cluster.keys = [b"second", *keys]
    assert await cluster.write("token:shop", "shop", node) == "later"
    assert await cluster.write("token:blog", "blog", node) == "later"


async def test_member_creates_a_key_and_a_worker_fetches_the_same():
    cluster = Cluster()
    indexes = itertools.count(2)

    async def commit(command):
        assert not apply(cluster.state, next(indexes), command).error

    async def fetch(secret):
        return cluster.state.secrets[secret].ciphertext

    def credentials(*, is_member):
        data_keys = SimpleNamespace(
            newest=1,
            can_open=lambda _version: is_member,
            seal=lambda _secret, key: (1, key),
            open=lambda _secret, _version, key: key,
            wrap_own=lambda key, _version: key,
        )
        proposer = SimpleNamespace(state=cluster.state, commit=commit, clock=SimpleNamespace(wall=lambda: 1))
        return SpecCredentials(cluster.current_state, CredentialKeys(proposer, data_keys, None, fetch))

    await commit(PutDataKey(version=1, wrapped={"n-1": b"w"}, request_id="key", actor="", at_ms=1))
    (key,) = await credentials(is_member=True).request_keys()
    assert await credentials(is_member=False).request_keys() == [key]
