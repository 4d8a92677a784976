"""curl verifies a node's API with the cluster CA."""

import subprocess

from tests.support.local_cluster import Peer, running_cluster
from tests.support.waiting import until

NAMES = '[api]\ntls = true\nnames = ["ops.example", "n1", "shop.example", "a.apps.example", "*.example"]\n'
SERVICE = '[[service]]\nname = "{}"\nimage = "web:1"\npull = "never"\nreplicas = 0\nport = 80\ndomain = "{}"\n'
UNVERIFIED = 60


def curl(node, ca, name):
    """Return curl's exit code for the node's API under `name`."""
    target = ("--connect-to", f"::127.0.0.1:{node.api}", f"https://{name}/healthz")
    return subprocess.run(
        ["curl", "-sf", "--noproxy", "*", "--cacert", ca, *target], capture_output=True, check=False
    ).returncode


def test_api_certificate_gains_only_the_names_of_its_node(tmp_path):
    with running_cluster(1) as cluster:
        (first,) = cluster.nodes
        worker = Peer(tmp_path, name="n2", peers=(first.address,), token=first.make_token(role="worker"), config=NAMES)
        cluster.nodes.append(worker)
        ca = first.file("ca.pem", first.cli("ca", "show", "--pem").good().out)
        assert (
            first.deploy_text(SERVICE.format("shop", "shop.example") + SERVICE.format("apps", "*.apps.example")).status
            == 202
        )
        worker.spawn()
        until(lambda: "node is up" in worker.log, "the worker starts")
        for name in ("127.0.0.1", "localhost", "ops.example"):
            assert curl(worker, ca, name) == 0
        for name in ("n1", "shop.example", "a.apps.example", "other.example"):
            assert curl(worker, ca, name) == UNVERIFIED

        # Like those of older releases, the first node's certificate has no names so far.
        first.stop()
        first.config = '[api]\ntls = true\nnames = ["n1"]\n'
        first.spawn()
        until(lambda: curl(first, ca, "n1") == 0, "the certificate is renewed")
