"""Measure how soon the dashboard is usable with 1,000 services: `python -m simulations.bench dashboard`.

Chromium opens a login link or a deep link with an empty cache. A page is usable at the first frame that shows rows of
services. The baseline is `orca status` against the same node. Goal: a median of at most 1 s.
"""

import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from orca.model.spec import PortSpec, ServiceSpec
from simulations.bench.browser import running_browser, why_no_browser
from simulations.bench.docker_sandbox import ROOT
from simulations.bench.node_process import NodeProcess, idle_spec, route_of, running_node
from simulations.bench.report import Measurement, print_progress, show

if TYPE_CHECKING:
    from selenium.webdriver.chrome.webdriver import WebDriver

SERVICES: Final = 1_000
ROUNDS: Final = 9
GOAL_MS: Final = 1000.0
_CHUNK: Final = 100
_WATCH_FOR_ROWS: Final = """
window.usableAt = new Promise((resolve) => {
  const check = () => document.querySelector("td a.name")
    ? setTimeout(() => resolve(performance.now()))  // after this frame is painted
    : requestAnimationFrame(check);
  requestAnimationFrame(check);
});
"""
_SEARCH: Final = """
const [text, done] = arguments;
const field = document.querySelector("input[type=search]");
const began = performance.now();
field.value = text;
field.dispatchEvent(new Event("input"));
const check = () => document.querySelector("td a.name").textContent === text
  ? setTimeout(() => done(performance.now() - began))
  : requestAnimationFrame(check);
requestAnimationFrame(check);
"""


def _routed_spec(number: int) -> ServiceSpec:
    spec = idle_spec(number)
    return msgspec.structs.replace(spec, ports=(PortSpec(port=80),), routes=route_of(spec.name))


def _load_ms(browser: "WebDriver", url: str) -> float:
    browser.get("about:blank")
    browser.execute_cdp_cmd("Network.clearBrowserCache", {})
    browser.get(url)
    return float(browser.execute_async_script("window.usableAt.then(arguments[0])"))


def _elapsed_ms(action: Callable[[], object]) -> float:
    began = time.perf_counter()
    action()
    return (time.perf_counter() - began) * 1000


def _measure(node: NodeProcess, browser: "WebDriver") -> list[Measurement]:
    base = f"http://127.0.0.1:{node.api}"
    command = [sys.executable, "-m", "orca", "--node", base, "status"]
    browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": _WATCH_FOR_ROWS})
    rounds = [
        (
            _load_ms(browser, f"{base}/ui#/login?code={node.call('POST', '/v1/login-codes')['code']}"),
            _load_ms(browser, f"{base}/ui#/services"),
            browser.execute_async_script(_SEARCH, f"service-{SERVICES - 1 - number}"),
            _elapsed_ms(lambda: subprocess.run(command, cwd=ROOT, check=True, capture_output=True)),
            _elapsed_ms(lambda: node.call("GET", "/v1/status")),
        )
        for number in range(ROUNDS)
    ]
    overview, services, search, cli, api = map(statistics.median, zip(*rounds, strict=True))

    def page(what: str, result: float) -> Measurement:
        return Measurement(
            bench="dashboard",
            what=f"{what}, {SERVICES:,} services, p50",
            unit="ms",
            result=result,
            limit=cli,
            limit_name="orca status",
            goal=GOAL_MS,
            is_goal_of_ratio=False,
        )

    return [
        page("login link to overview", overview),
        page("deep link to service list", services),
        Measurement(bench="dashboard", what="search the list, p50", unit="ms", result=search),
        Measurement(bench="dashboard", what="GET /v1/status, p50", unit="ms", result=api),
    ]


def main() -> list[Measurement]:
    """Deploy the services, each with a route and no replicas, and measure the pages."""
    if problem := why_no_browser():
        print_progress(f"dashboard: skipped: {problem}")
        return []
    specs = [_routed_spec(number) for number in range(SERVICES)]
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as made, running_node(Path(made), "--no-docker") as node:
        for first in range(0, SERVICES, _CHUNK):
            node.deploy(*specs[first : first + _CHUNK])
        print_progress(f"dashboard: deployed {SERVICES} services")
        with running_browser() as browser:
            return _measure(node, browser)


if __name__ == "__main__":
    show(main())
