"""A wildcard certificate from Pebble, validated by the operator's DNS hook and renewed automatically."""

import json
import ssl
from pathlib import Path

import pytest

from tests.process.daemon.test_tls import get, https_port
from tests.support.daemon import running_node
from tests.support.pebble import HOST, running_pebble
from tests.support.ports import free_port
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import until

pytestmark = [pytest.mark.pebble, pytest.mark.long]
SERVICE = """
[[service]]
name = "wild"
runtime = "wasm"
module = "hello.wat"
port = 80
domain = "*.wild.example"
[service.ingress]
tls = "acme"
"""
HOOK = """#!/bin/sh
case $1 in
  add) what=set-txt data='{"host":"'$2'.","value":"'$3'"}' ;;
  remove) what=clear-txt data='{"host":"'$2'."}' ;;
esac
echo "$1 $2" >>"$0.log"
exec curl -fsS -d "$data" http://%s/$what
"""


def test_wildcard_is_validated_by_a_dns_hook_and_renewed_before_expiry(tmp_path: Path) -> None:
    good_for_s = 15
    with (
        running_pebble(tmp_path, http_port=free_port(), tls_port=free_port(), good_for_s=good_for_s) as ca,
        running_node("--https", str(free_port()), needs_docker=False, start=False) as node,
    ):
        hook = tmp_path / "dns"
        hook.write_text(HOOK % f"{HOST}:{ca.dns_port}")
        hook.chmod(0o700)
        node.config = f"[acme]\ndns_command = {json.dumps([str(hook)])}\n"
        node.start()
        roots = node.file("roots.pem", ca.roots)
        node.cli("certs", "use", "--agree", "--directory", ca.directory, "--roots", roots).good()
        node.file("hello.wat", HELLO_WAT)
        node.cli("deploy", node.file("wild.toml", SERVICE)).good()
        trusting = ssl.create_default_context(cadata=ca.issued_by())

        def is_shown() -> bool:
            try:
                return get(https_port(node), trusting, "any.wild.example") == b"module\n"
            except ssl.SSLError:
                return False

        def issued() -> int:
            return node.cli("events", "--json").good().out.count('"certificate.issued"')

        until(is_shown, "the wildcard certificate is served")
        until(lambda: issued() >= 2, "the certificate is renewed")
        assert is_shown()
        output = (tmp_path / "dns.log").read_text().splitlines()
        assert output[:2] == ["add _acme-challenge.wild.example", "remove _acme-challenge.wild.example"]
