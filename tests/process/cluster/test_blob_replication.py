"""The modules of all retained revisions outlive the node that received them."""

import hashlib

import pytest

from tests.support.local_cluster import SETTLE_S, Cluster
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

pytestmark = pytest.mark.long

SERVICE = """[[service]]
name = "hello"
runtime = "wasm"
module = "hello.wat"
port = 80
path = "/hello"
placement = { prefer = [{ match = "name == n1", weight = 100 }] }
"""


def deploy(node, version):
    """Deploy a module that runs only on n1, and return the name of its file."""
    module = f"{HELLO_WAT}\n;; {version}\n"
    node.file("hello.wat", module)
    assert "warning" not in node.cli("deploy", node.file("service.toml", SERVICE)).good().err
    assert {one["node"] for one in node.copies("default/hello")} == {node.id}
    return f"sha256-{hashlib.sha256(module.encode()).hexdigest()}"


def copies(nodes, blob):
    return sum(any(node.data.rglob(blob)) for node in nodes)


def test_modules_are_copied_after_a_join_before_a_deploy_returns_and_after_a_loss(tmp_path):
    cluster = Cluster(tmp_path, 3)
    first, *others = cluster.nodes
    try:
        first.start()
        old = deploy(first, 1)
        token = first.make_token(2)
        for node in others:
            node.peers, node.token = (first.address,), token
        cluster.restart_dead()
        until(lambda: copies(others, old), "a new node has the module", SETTLE_S)
        cluster.wait_settled()

        new = deploy(first, 2)
        first.kill()
        assert copies(others, new)
        until(lambda: copies(others, old) == copies(others, new) == 2, "both modules have two copies again", SETTLE_S)
        cluster.wait_leader(other_than=first)
        others[0].cli("rollback", "hello").good()
        assert others[0].through_proxy("/hello").status == 200
    finally:
        cluster.kill_all()
