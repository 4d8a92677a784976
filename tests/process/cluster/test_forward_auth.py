"""`forward_auth` finds a service of its project from every node."""

from tests.support.local_cluster import running_cluster
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

DENY_WAT = HELLO_WAT.replace("content-type: text/plain", "status: 401 Unauthorized")


def test_auth_service_on_one_node_decides_for_all():
    with running_cluster(2) as cluster:
        first = cluster.nodes[0]
        first.file("hello.wat", HELLO_WAT)
        first.file("deny.wat", DENY_WAT)
        text = ""
        for name in ("hello", "deny"):
            text += module(name, path=f"{name}.wat", more='placement.node = "n2"')
            text += module(f"behind-{name}", more=f'ingress.forward_auth = "http://{name}/"')
        made = first.cli("--json", "token", "create", "--api", "ci", "--role", "deployer", "--project", "blog").good()
        first.cli("--token", made.json()["token"], "deploy", "--project", "blog", first.file("s.toml", text)).good()
        for node in cluster.nodes:
            until(lambda node=node: node.through_proxy("/behind-hello").status == 200, "the request is admitted")
            assert node.through_proxy("/behind-deny").status == 401
