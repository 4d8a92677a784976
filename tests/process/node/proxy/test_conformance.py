"""The proxy against third-party clients and conformance suites. The results are in `orca/docs/benchmarks.md`.

Debian has `hey`, `h2load` (nghttp2-client), `chromium` and `testssl` (testssl.sh). `h2spec` is summerwind/h2spec, and
`wstest` comes with `autobahntestsuite`, for Python 2. `ORCA_H11_SOURCE` is the directory of h11's source distribution.
"""

# ruff: noqa: T201 - the suites' totals are printed for the benchmarks page

import ast
import json
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

import pytest
import trio

from node.proxy.routing.route_table import Target
from orca.model.ids import AllocationId
from orca.model.spec.route_rules import RouteRules
from tests.process.node.proxy.tls_world import show
from tests.support.certificates import TestAuthority
from tests.support.node.proxy.proxy_world import Peer, World, length_of, proxy_world
from tests.support.node.proxy.smuggling import Recorder, Verdict
from tests.support.paths import ROOT
from tests.support.ports import free_port
from tests.support.stall_free_clock import run_without_blocking

TIME_MAX_S = 3600.0
PAGE = b"""<body><script>
Promise.all([...Array(50).keys()].map(n => fetch("/", {method: "POST", body: "x".repeat(1 + 4000 * n)})
  .then(answer => answer.text()).then(text => text.length == 1 + 4000 * n)))
.then(all => document.body.innerText =
  all.filter(Boolean).length + " by " + performance.getEntriesByType("navigation")[0].nextHopProtocol)
.catch(error => document.body.innerText = error)
</script>"""


def needs(program: str) -> pytest.MarkDecorator:
    return pytest.mark.skipif(shutil.which(program) is None, reason=f"{program} is not installed")


async def output_of(*command: str) -> str:
    done = await trio.run_process(command, capture_stdout=True, stderr=subprocess.STDOUT, check=False)
    return done.stdout.decode(errors="replace")


async def echo(peer: Peer) -> None:
    """Answers with the request's body, or else with `PAGE`."""
    while head := await peer.head():
        body = await (peer.until(b"0\r\n\r\n") if b"chunked" in head else peer.exactly(length_of(head))) or PAGE
        answer = b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: %d\r\n\r\n" % len(body)
        await peer.send(answer if head.startswith(b"HEAD") else answer + body)


@asynccontextmanager
async def site() -> AsyncIterator[World]:
    async with proxy_world(time_max_s=TIME_MAX_S) as world:
        show(world, TestAuthority(), "localhost", "127.0.0.1", anonymous=True)
        await world.serve_by(echo)
        yield world


@needs("hey")
async def test_go_client_gets_every_response() -> None:
    async with site() as world:
        said = await output_of(
            "hey", "-n", "400", "-c", "20", "-m", "POST", "-d", "hi", f"http://127.0.0.1:{world.port}"
        )
    assert "[200]\t400 responses" in said


@needs("h2load")
async def test_nghttp2_client_gets_every_response() -> None:
    async with site() as world:
        said = await output_of("h2load", "-n400", "-c4", "-m20", f"https://127.0.0.1:{world.tls_port}/")
    assert "protocol: h2" in said
    assert "400 2xx" in said


async def load_page_in_browser(profile: str) -> None:
    async with site() as world:
        said = await output_of(
            *("chromium", "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"),
            *("--disable-background-networking", "--disable-component-update", f"--user-data-dir={profile}"),
            *("--no-sandbox", "--ignore-certificate-errors", "--virtual-time-budget=20000", "--dump-dom"),
            f"https://localhost:{world.tls_port}/",
        )
    assert "50 by h2" in said, said


@pytest.mark.browser
def test_browser_uploads_and_downloads_in_http_2(tmp_path: Path) -> None:
    """Chromium aborts its requests when an interface appears, so it and the proxy get their own network namespace."""
    isolated = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    command = [*isolated, sys.executable, "-m", __name__, str(tmp_path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=240, cwd=ROOT, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.third_party
async def test_testssl_finds_no_weak_protocol_or_cipher_and_no_known_hole(tmp_path: Path) -> None:
    report = tmp_path / "report.json"
    async with site() as world:
        options = ("--protocols", "--standard", "--vulnerable", "--nodns", "none", "--warnings", "off")
        await output_of("testssl", *options, "--jsonfile", str(report), f"127.0.0.1:{world.tls_port}")
    findings = json.loads(report.read_text())
    print(Counter(one["severity"] for one in findings))
    assert {"TLS1_3", "heartbleed", "RC4"} <= {one["id"] for one in findings}
    assert [one for one in findings if one["severity"] in ("LOW", "MEDIUM", "HIGH", "CRITICAL", "FATAL")] == []


@pytest.mark.third_party
async def test_h2spec(tmp_path: Path) -> None:
    report = tmp_path / "report.xml"
    async with site() as world:
        print(await output_of("h2spec", "--tls", "--insecure", "--port", str(world.tls_port), "-j", str(report)))
    cases = list(ElementTree.parse(report).iter("testcase"))
    assert len(cases) > 140
    assert [one.get("classname") for one in cases if {"failure", "error"} & {child.tag for child in one}] == []


@pytest.mark.third_party
async def test_autobahn_results_are_the_same_with_and_without_the_proxy(tmp_path: Path) -> None:
    """Runs only the first compression case of each kind: the others repeat them with longer messages."""
    port = free_port()
    async with proxy_world(time_max_s=TIME_MAX_S) as world:
        server = ["wstest", "-m", "testeeserver", "-w", f"ws://127.0.0.1:{port}", "--webport", "0"]
        await world.nursery.start(partial(trio.run_process, server, stdout=subprocess.DEVNULL, cwd=tmp_path))
        await listening(port)
        target = Target(allocation=AllocationId("testee"), port=80, host="127.0.0.1", host_port=port)
        # The test server rejects a Host header with any port but its own.
        world.route(target, rules=RouteRules(request_headers={"Host": f"127.0.0.1:{port}"}))
        ways = {"direct": port, "proxy": world.port}
        spec = {
            "outdir": str(tmp_path),
            "servers": [{"agent": way, "url": f"ws://127.0.0.1:{at}"} for way, at in ways.items()],
            "cases": [
                *(f"{n}.*" for n in range(1, 11)),
                *(f"12.{n}.1" for n in range(1, 6)),
                *(f"13.{n}.1" for n in range(1, 8)),
            ],
        }
        (tmp_path / "spec.json").write_text(json.dumps(spec))
        await output_of("wstest", "-m", "fuzzingclient", "-s", str(tmp_path / "spec.json"))
    report = json.loads((tmp_path / "index.json").read_text())
    direct, proxy = (
        {case: (one["behavior"], one["behaviorClose"]) for case, one in report[way].items()} for way in ways
    )
    print(Counter(direct.values()), Counter(proxy.values()))
    assert len(proxy) > 300
    assert [case for case in direct if "FAILED" in proxy[case] and "FAILED" not in direct[case]] == []


async def listening(port: int) -> None:
    while True:
        with suppress(OSError):
            return await (await trio.open_tcp_stream("127.0.0.1", port)).aclose()
        await trio.sleep(0.1)


def vectors_of_h11() -> set[bytes]:
    """Return the literal requests in h11's tests, valid or not."""
    files = Path(os.environ["ORCA_H11_SOURCE"]).rglob("test_*.py")
    values = (
        one.value for file in files for one in ast.walk(ast.parse(file.read_text())) if isinstance(one, ast.Constant)
    )
    return {value for value in values if isinstance(value, bytes) and re.match(rb"\S+ .* HTTP/", value)}


@pytest.mark.third_party
async def test_h11_vectors_pass_unchanged_or_are_rejected() -> None:
    recorder = Recorder()
    async with proxy_world() as world:
        await world.serve_by(recorder.serve)
        verdicts = Counter([await recorder.judge(world.port, case) for case in sorted(vectors_of_h11())])
    print(verdicts)
    assert set(verdicts) == {Verdict.PASSED, Verdict.REFUSED}


if __name__ == "__main__":
    run_without_blocking(partial(load_page_in_browser, sys.argv[1]), clock=None, instruments=())
