"""Failing workloads: what is reported, and what recovers automatically."""

import json
import re
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.process.daemon.traffic import SPARSE_S, constant_requests, failures
from tests.support.commands import Finished
from tests.support.daemon import Node
from tests.support.images import WEB_IMAGE, docker
from tests.support.service_files import container, worker
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]


DEADLINE = '[service.deploy]\ndeadline = "30s"\n'
"""Every service must have started and failed by then; a busy engine takes 10 s to start nine containers."""
LINE = "0123456789" * 7
FLOOD_BYTES = 100 * 2**20
LOG_BYTES_MAX = 3 * 11 * 2**20
"""The engine keeps at most three log files of 10 MiB for a container."""

HANG = (
    "mkdir -p /tmp/www/cgi-bin; printf '#!/bin/sh\\nexec sleep 1000\\n' > /tmp/www/cgi-bin/hang; "
    "chmod +x /tmp/www/cgi-bin/hang; exec httpd -f -p 8080 -h /tmp/www"
)
"""A web server that accepts requests for one path and never responds."""

REASONS: dict[str, tuple[str, str, int | None]] = {
    "noimage": (
        "backoff",
        r"image orca-test-missing:9 is not on this node, and the spec says never to pull it; hint: Build or load it .*",
        None,
    ),
    "exits": ("backoff", r"exit code 9", 9),
    "nocommand": ("backoff", r"exit code 127", 127),
    "ported": (
        "backoff",
        r"Docker could not start \S+ \S+: host port 127\.0\.0\.1:PORT is in use on this node; hint: Choose another .*",
        None,
    ),
    "unhealthy": ("running", r"HTTP 404 from :8080/nothing-here", None),
    "unlistening": ("running", r"GET :8080/: Connection refused", None),
    "hanging": ("running", r"GET :8080/cgi-bin/hang did not respond within 2 s", None),
    "eater": ("backoff", r"out of memory \(exit code 137\)|exit code 137 \(SIGKILL\)", 137),
}
"""Phase, reason and exit code of each service that cannot become healthy.

A busy engine sometimes reports the exit of a container before the OOM kill that caused it.
"""

BETWEEN_TRIES = {"preparing", "starting"}
"""Other phases of a replica that is being retried. Its reason stays the same."""


class Failed(NamedTuple):
    """One deploy of all the failing services and one that floods its log, next to a healthy one."""

    done: Finished
    port: int
    responses: list[str]


def bad_services(port: int) -> str:
    """Return the services in `REASONS`, and `floods`, which is healthy."""
    return "".join(
        (
            worker("noimage", "true", more=DEADLINE).replace(WEB_IMAGE, "orca-test-missing:9"),
            worker("exits", "echo last words; exit 9", more=DEADLINE),
            worker("nocommand", "true", more=DEADLINE).replace('"sh", "-c"', '"/no/such"'),
            worker("ported", "sleep 1000", more=f'ports = ["127.0.0.1:{port}:8080"]\n{DEADLINE}'),
            container("unhealthy", more=f'health = "/nothing-here"\n{DEADLINE}'),
            container("unlistening", command="exec sleep 1000", more=f'health = "/"\n{DEADLINE}'),
            container("hanging", command=HANG, more=f'health = "/cgi-bin/hang"\n{DEADLINE}'),
            worker(
                "eater",
                "sleep 0.2; exec dd if=/dev/zero of=/dev/null bs=100000000 count=9",
                more=f'[service.resources]\nmemory = "16Mi"\n{DEADLINE}',
            ),
            worker("floods", f"yes {LINE} | head -c {FLOOD_BYTES}; exec sleep 1000"),
        )
    )


@pytest.fixture(scope="module")
def failed(node: Node) -> Iterator[Failed]:
    """Deploy them all at once, while a healthy service gets requests."""
    node.cli("deploy", node.file("good.toml", container("good"))).good()
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = int(other.getsockname()[1])
        with constant_requests(node, "/good/", SPARSE_S) as responses:
            done = node.cli("--json", "deploy", node.file("bad.toml", bad_services(port)))
        yield Failed(done, port, responses)
    names = (*REASONS, "floods", "good")
    node.cli("rm", "-y", *names).good()
    until(lambda: not node.containers(every=True), "no container is left")


def test_failed_deploy_has_its_exit_code_and_names_what_failed(failed: Failed) -> None:
    assert failed.done.code == 1, str(failed.done)
    reported = {one["service"] for one in failed.done.json()["wait"]["failures"]}
    assert reported == {f"default/{name}" for name in REASONS}
    assert json.loads(failed.done.err)["error"]["code"] == "deploy_failed"


@pytest.mark.parametrize("name", sorted(REASONS))
def test_service_that_fails_has_its_phase_reason_and_exit_code(node: Node, failed: Failed, name: str) -> None:
    phase, pattern, exit_code = REASONS[name]
    pattern = pattern.replace("PORT", str(failed.port))
    failures = {one["service"]: one for one in failed.done.json()["wait"]["failures"]}
    failure = failures[f"default/{name}"]
    (replica,) = failure["unhealthy"]
    assert (replica["slot"], replica["exit_code"]) == (0, exit_code)
    assert replica["phase"] == phase or (phase == "backoff" and replica["phase"] in BETWEEN_TRIES)
    assert re.fullmatch(pattern, replica["reason"]), replica["reason"]
    # It may live long enough to be ready.
    reported = rf"{name}\.1 is \w+ \(({pattern})\)|(does not stay up|keeps crashing): ({pattern})"
    between_crashes = rf"{name}\.1 is running \(restarts: \d+, last exit code {exit_code}\)"
    assert re.search(f"{reported}|{between_crashes}", failure["message"]), failure["message"]
    assert failure["serving"] is None
    assert (replica["restarts"] > 0) == (phase == "backoff")

    def is_shown() -> bool:
        (shown,) = node.cli("--json", "ps", name).good().json()["allocations"]
        return re.fullmatch(pattern, shown["reason"]) is not None

    until(is_shown, f"`orca ps` shows {pattern}")  # a replica has no reason while it briefly runs again
    events = node.events(service=f"default/{name}")
    assert any(re.search(pattern, one["message"]) and one["severity"] != "info" for one in events), events


def test_oom_kill_is_reported_as_out_of_memory(node: Node, failed: Failed) -> None:
    assert failed.done.code == 1

    def is_reported() -> bool:
        events = node.events(service="default/eater")
        return any("ended: out of memory (exit code 137)" in one["message"] for one in events)

    until(is_reported, "an event names memory")


def test_failure_outcome_includes_the_last_log_lines(failed: Failed) -> None:
    outcome = failed.done.json()["wait"]
    lines = {one["service"]: outcome["logs"].get(one["unhealthy"][0]["id"], []) for one in outcome["failures"]}
    assert set(lines["default/exits"]) == {"last words"}
    assert "exec /no/such failed: No such file or directory" in lines["default/nocommand"][0]
    assert not any("records out" in line for line in lines["default/eater"])


def test_healthy_service_serves_every_request_beside_failing_ones(failed: Failed) -> None:
    assert not failures(failed.responses)
    assert len(failed.responses) > 20


def test_container_that_prints_100_megabytes_stays_healthy_with_a_bounded_log(node: Node, failed: Failed) -> None:
    (replica,) = node.wait_ready("default/floods")
    assert (replica["restarts"], replica["reason"]) == (0, "")
    (one,) = node.containers(service="default/floods")
    until(lambda: "sleep 1000" in docker("top", one), "everything is printed", 60)
    path = Path(docker("inspect", "--format", "{{.LogPath}}", one).strip())
    assert sum(file.stat().st_size for file in path.parent.glob(f"{path.name}*")) < LOG_BYTES_MAX
    records = [json.loads(line) for line in node.cli("--json", "logs", "floods", "-n", "3").good().out.splitlines()]
    assert {one["text"] for one in records[:2]} == {LINE}
    assert node.through_proxy("/good/").status == 200


def heal(node: Node, name: str, disruption: str) -> None:
    """Deploy a service, disrupt its container, and wait for a new run that is ready."""
    node.cli("deploy", node.file("service.toml", container(name, say=name))).good()
    (before,) = node.started_at(service=f"default/{name}").items()
    docker(*disruption.split(), before[0])

    def healed() -> bool:
        now = node.started_at(service=f"default/{name}")
        return len(now) == 1 and before not in now.items() and node.through_proxy(f"/{name}/").status == 200

    until(healed, f"healed after {disruption}")


@pytest.mark.parametrize("disruption", ["kill", "rm -f", "restart -t 0"])
def test_manually_disrupted_container_recovers(node: Node, disruption: str) -> None:
    name = f"hurt-{disruption.split(maxsplit=1)[0]}"
    heal(node, name, disruption)
    assert len(node.containers(service=f"default/{name}", every=True)) == 1
    node.cli("rm", "-y", name).good()


def test_service_that_ends_with_exit_code_0_is_started_again(node: Node) -> None:
    node.cli("deploy", "-d", node.file("service.toml", worker("brief", "sleep 1.5"))).good()
    until(lambda: any(one["restarts"] >= 1 for one in node.copies("default/brief")), "it was started again")

    def exits() -> list[int]:
        events = node.events(service="default/brief")
        return [one.get("exit_code", 0) for one in events if one["kind"] == "allocation.exited"]

    until(lambda: exits()[:1] == [0], "its exit with code 0 is reported")
    node.cli("rm", "-y", "brief").good()


LIVELY = """
[service.startup]
http = "/lively/up"
interval = "500ms"
failure_threshold = 60
[service.liveness]
http = "/lively/up"
interval = "500ms"
failure_threshold = 4
"""


def test_liveness_probe_restarts_a_replica_only_after_the_startup_probe_passes(node: Node) -> None:
    """It takes three seconds to start, which is longer than its liveness probe allows."""
    script = "sleep 3; mkdir -p /tmp/www/lively && echo up | tee /tmp/www/lively/up /tmp/www/lively/index.html"
    serve = f"{script} && exec httpd -f -p 8080 -h /tmp/www"
    node.cli("deploy", node.file("service.toml", container("lively", command=serve, more=LIVELY))).good()
    (replica,) = node.wait_ready("default/lively")
    assert replica["restarts"] == 0, [event["message"] for event in node.events(service="default/lively")]
    (one,) = node.containers(service="default/lively")
    docker("exec", one, "sh", "-c", "rm /tmp/www/lively/up")

    def restarted() -> Any:
        (replica,) = node.copies("default/lively")
        return replica if replica["restarts"] == 1 and replica["is_ready"] else None

    until(restarted, "the liveness probe has restarted it")
    reported = [event["message"] for event in node.events(service="default/lively")]
    assert any("is being restarted: liveness probe failed: HTTP 404" in message for message in reported), "\n".join(
        reported
    )
    node.cli("rm", "-y", "lively").good()


def test_app_without_a_startup_probe_is_not_killed_while_it_boots(node: Node) -> None:
    """Liveness alone would kill it after a second."""
    serve = "echo booting; sleep 4; mkdir /tmp/w; echo up > /tmp/w/index.html; exec httpd -f -p 8080 -h /tmp/w"
    probes = "".join(f'[service.{kind}]\nhttp = "/"\ninterval = "300ms"\n' for kind in ("readiness", "liveness"))
    node.cli("deploy", node.file("service.toml", container("slow", command=serve, more=probes))).good()
    assert node.cli("logs", "slow").good().out.count("booting") == 1
    node.cli("rm", "-y", "slow").good()
