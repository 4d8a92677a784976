"""One node manages a zone on Knot, and gets a wildcard certificate from Pebble through it."""

import pytest

from tests.support.daemon import running_node
from tests.support.knot import ZONE, needs_knot, running_knot
from tests.support.pebble import running_pebble
from tests.support.ports import free_port
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.pebble, needs_knot]
PUBLIC, FORMER = "192.0.2.1", "192.0.2.99"


def deploy(node, name, labels, more=""):
    domains = [f"{label}.{ZONE}".removeprefix("@.") for label in labels]
    text = f'[[service]]\nname = "{name}"\nruntime = "wasm"\nmodule = "hello.wat"\nport = 80\ndomains = {domains}\n'
    node.cli("deploy", node.file(f"{name}.toml", text + more)).good()


def test_zone_from_its_setup_to_its_removal(tmp_path):
    with (
        running_knot(tmp_path, f"old A {FORMER}\nblog CNAME old") as knot,
        running_pebble(tmp_path, http_port=free_port(), tls_port=free_port(), dns_server=knot.server) as ca,
        running_node(config=f'[public]\naddresses = ["{PUBLIC}"]\n', needs_docker=False) as node,
    ):
        node.file("hello.wat", HELLO_WAT)
        deploy(node, "web", ["www", "old", "blog"])
        assert "nothing was stored" in node.cli(*knot.add_command, stdin=b"d3Jvbmcga2V5").err
        added = node.cli(*knot.add_command, stdin=f"{knot.secret}\n".encode()).good().out
        assert f"orca address adopt old.{ZONE}" in added
        assert knot.query(f"www.{ZONE}") == ({PUBLIC}, 10)
        assert knot.values(f"old.{ZONE}") == {FORMER}
        node.cli("address", "adopt", f"old.{ZONE}").good()
        assert knot.values(f"old.{ZONE}") == {PUBLIC}
        assert "CNAME" in node.cli("address", "adopt", f"blog.{ZONE}").err

        knot.stop()
        node.cli("rm", "-y", "web").good()
        until(lambda: "cannot be updated" in node.get("/v1/doctor").text, "the doctor reports the outage")
        knot.start()
        until(lambda: not knot.values(f"www.{ZONE}") | knot.values(f"old.{ZONE}"), "the records are removed")
        assert knot.values(f"blog.{ZONE}", "CNAME")

        roots = node.file("roots.pem", ca.roots)
        node.cli("certs", "use", "ops@shop.example", "--directory", ca.directory, "--roots", roots, "--agree").good()
        deploy(node, "shop", ["@", "*"], '[service.ingress]\ntls = "acme"\n')

        def are_issued():
            orders = node.get("/v1/certificates").json()["certificates"]
            assert not any(one.get("failure") for one in orders), orders
            return ["Pebble" in one.get("issuer", "") for one in orders] == [True, True]

        until(are_issued, "the domain and its wildcard have certificates")
        assert not knot.values(f"_acme-challenge.{ZONE}", "TXT")

        shown = [node.get(f"/v1/{path}").text for path in ("public-address", "audit", "secrets", "events")]
        assert not any(knot.secret in text for text in (*shown, node.log))
        assert node.get("/v1/secrets").json()["secrets"] == []
        node.cli("address", "zone", "rm", ZONE).good()
        assert knot.values(ZONE) == knot.values(f"any.{ZONE}") == {PUBLIC}
