"""ACME certificates from Pebble in a cluster of three: any node responds to challenges, and every node serves them."""

import socket
import ssl
from pathlib import Path
from typing import Any

import pytest

from tests.support.local_cluster import SETTLE_S, Peer, running_cluster
from tests.support.pebble import running_pebble
from tests.support.ports import free_port
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.pebble]
SERVICE = """
[[service]]
name = "shop"
runtime = "wasm"
module = "hello.wat"
port = 80
domains = ["one.example", "two.example", "three.example", "lost.example"]
[service.ingress]
tls = "acme"
tcp = "{relayed}:80"
"""
WITHOUT_SETTING = """
[[service]]
name = "blog"
runtime = "wasm"
module = "hello.wat"
port = 80
domains = [{domains}]
"""


def shown(number: int, port: int, name: str, roots: str) -> str:
    """Return the serial that node `number` presents for `name`, or an empty string if `roots` did not sign it."""
    context = ssl.create_default_context(cadata=roots)
    try:
        with (
            socket.create_connection((f"127.0.0.{number}", port), timeout=10) as bare,
            context.wrap_socket(bare, server_hostname=name) as tls,
        ):
            found = tls.getpeercert()
            return "" if found is None else str(found["serialNumber"])
    except ssl.SSLError, OSError:
        return ""


def responds_at(host: str, port: int, domain: bytes = b"x", status: bytes = b"200") -> bool:
    try:
        with socket.create_connection((host, port), timeout=10) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\nHost: %b\r\nConnection: close\r\n\r\n" % domain)
            return connection.recv(64).startswith(b"HTTP/1.1 " + status)
    except OSError:
        return False


def order_of(node: Peer, name: str) -> Any:
    orders = node.cli("certs", "--json").good().json()["certificates"]
    return next(one for one in orders if one["domain"] == name)


def check_domains_without_a_setting(first, ca, hosts, http_port, tls_port):
    """Only a new public domain gets a certificate, and it is redirected once it has that."""
    ca.dns("add-a", host="new.example.", addresses=["127.0.0.2"])
    ca.dns("add-a", host="away.example.", addresses=["127.0.0.4"])
    domains = '"old.example", "new.example", "away.example", "new.test"'
    blog = first.file("blog.toml", WITHOUT_SETTING.format(domains=domains))
    deployed = first.cli("deploy", blog).good()
    assert "gets a public certificate for away.example, new.example" in deployed.out + deployed.err
    until(lambda: all(responds_at(host, http_port, b"new.example", b"308") for host in hosts), "it redirects")
    assert shown(3, tls_port, "new.example", ca.issued_by())
    for domain in (b"old.example", b"away.example", b"new.test"):
        assert responds_at(hosts[0], http_port, domain), domain
    assert first.cli("deploy", blog, "--json").good().out.count('"nothing"') == 1


def test_any_node_answers_acme_challenges_and_a_lost_node_delays_no_order(tmp_path: Path) -> None:
    http_port, tls_port = free_port(), free_port()
    with (
        running_pebble(tmp_path, http_port=http_port, tls_port=tls_port) as ca,
        running_cluster(3, ingress=(http_port, tls_port)) as cluster,
    ):
        cluster.wait_settled()
        first = cluster.nodes[0]
        first.file("hello.wat", HELLO_WAT)
        relayed = free_port()
        service = first.file("shop.toml", SERVICE.format(relayed=relayed))
        early = first.cli("deploy", service)
        assert "no public CA is configured" in early.err
        for number, name in enumerate(("one.example", "two.example", "three.example", "lost.example")):
            ca.dns("add-a", host=f"{name}.", addresses=[f"127.0.0.{number + 1}"])

        first.cli("deploy", first.file("blog.toml", WITHOUT_SETTING.format(domains='"old.example"'))).good()
        roots = first.file("roots.pem", ca.roots)
        use = ("certs", "use", "ops@shop.example", "--directory", ca.directory, "--roots", roots)
        assert "--agree" in first.cli(*use).err
        first.cli(*use, "--agree").good()
        first.cli("deploy", service).good()

        hosts = [f"127.0.0.{number}" for number in (1, 2, 3)]
        until(
            lambda: all(responds_at(host, relayed) for host in hosts), "each node forwards to the one replica", SETTLE_S
        )
        issuing_root = ca.issued_by()
        names = ("one.example", "two.example", "three.example")

        def everywhere(name: str) -> set[str]:
            return {shown(number, tls_port, name, issuing_root) for number in (1, 2, 3)}

        until(lambda: not any("" in everywhere(name) for name in names), "every node serves all certificates", SETTLE_S)
        assert all(len(everywhere(name)) == 1 for name in names), "one certificate for all nodes"
        lost = until(lambda: order_of(first, "lost.example").get("failure"), "the lost domain has failed")
        assert "127.0.0.4" in lost
        assert "open port 80" in lost
        assert "certificate.refused" in first.cli("events", "--json").out
        until(lambda: "certificate-refused" in first.cli("alerts", "--json").out, "the alert fires")
        reported = first.cli("certs").good().out
        assert "Pebble" in reported
        assert "lost.example: " in reported

        # The repaired domain is validated with the other challenge type, and a renewal leaves no gap.
        ca.dns("clear-a", host="lost.example.")
        ca.dns("add-a", host="lost.example.", addresses=["127.0.0.2"])
        before = everywhere("one.example")
        first.cli("certs", "renew", "lost.example", "one.example").good()
        until(lambda: "" not in everywhere("lost.example"), "every node serves the repaired domain", SETTLE_S)
        until(lambda: not before & everywhere("one.example"), "every node serves the renewed certificate", SETTLE_S)
        assert order_of(first, "lost.example")["failures"] == 0

        check_domains_without_a_setting(first, ca, hosts, http_port, tls_port)

        # A service that is removed and deployed again gets the same certificates.
        kept = everywhere("two.example")
        first.cli("rm", "-y", "shop").good()
        until(lambda: everywhere("two.example") == {""}, "no node serves the unused certificate", SETTLE_S)
        assert "no service needs" in first.cli("certs", "renew", "two.example").err
        first.cli("deploy", service).good()
        until(lambda: not any("" in everywhere(name) for name in names), "every node serves them again", SETTLE_S)
        assert everywhere("two.example") == kept
        first.cli("certs", "off").good()
        assert "no ACME CA is configured" in first.cli("certs").good().out
        assert "" not in everywhere("one.example"), "existing certificates are still served"
