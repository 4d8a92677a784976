"""`orca forward` connects a local port to a service."""

import subprocess
import sys

from tests.support.daemon import Node
from tests.support.http_client import fetch
from tests.support.ports import free_port
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until


def test_forwarded_port_reaches_the_service(wasm_node: Node) -> None:
    node = wasm_node
    node.file("hello.wat", HELLO_WAT)
    node.cli("deploy", node.file("hello.toml", module())).good()
    rejected = node.cli("forward", "nobody", "80")
    assert rejected.code != 0
    assert "nobody" in rejected.err
    port = free_port()
    command = [sys.executable, "-m", "orca", "forward", "hello", f"{port}:80"]
    with subprocess.Popen(command, env=node.environ(), stdout=subprocess.PIPE, text=True) as forward:
        try:
            assert forward.stdout is not None
            assert f"forwarding 127.0.0.1:{port} to port 80 of hello" in forward.stdout.readline()
            assert fetch(port, "GET", "/hello").status == 200
        finally:
            forward.terminate()
    until(lambda: "port 80" in node.cli("audit").good().out, "the connection is audited")
