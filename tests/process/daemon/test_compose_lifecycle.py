"""Health checks, one-shots and restart policies of Compose services, on a real node and engine."""

import os
import socket
import tempfile
from pathlib import Path

import pytest
import yaml

from tests.process.node.runtime.test_docker_engine import needs_own_engine, own_engine
from tests.support.daemon import fetch, running_node
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]

SERVE = "trap 'exit 0' TERM; httpd -p 8080 -h /tmp; sleep 999 & wait"
CHECKED_IMAGE = "orca-test-healthcheck:1"


def shell(script, **keys):
    return {"image": WEB_IMAGE, "command": ["sh", "-c", script], "stop_grace_period": "1s", **keys}


def counted(node, name, script, **keys):
    """A service that adds a line to the file `name` whenever it starts."""
    (node.directory / "out").mkdir(exist_ok=True)
    return shell(f"echo run >> /out/{name}; {script}", volumes=[f"{node.directory}/out:/out"], **keys)


def runs(node, name):
    return len((node.directory / "out" / name).read_text().split())


def deploy(node, project, **services):
    return node.cli("deploy", node.file(f"{project}/compose.yaml", yaml.safe_dump({"services": services})))


def wait_for(node, service, **fields):
    def look():
        return next((one for one in node.copies(service) if fields.items() <= one.items()), None)

    return until(look, f"{service} has {fields}")


def run_in(node, service, *command):
    (container,) = node.containers(service=service)
    docker("exec", container, "busybox", *command)


def state_of(node, service):
    (row,) = [line.split() for line in node.cli("status").good().out.splitlines() if line.startswith(f"{service} ")]
    return row[2], row[4]


def test_one_shots_run_once_and_servers_come_back(node):
    services = {
        "seed": counted(node, "seed", "true"),
        "slow": counted(node, "slow", "until test -f /out/go; do sleep 0.1; done"),
        "migrate": counted(node, "migrate", "test $$(grep -c run /out/migrate) = 2", restart="on-failure"),
        "server": shell(SERVE, depends_on={"seed": {}, "migrate": {"condition": "service_completed_successfully"}}),
    }
    deploy(node, "once", **services).good()
    wait_for(node, "once/seed", phase="completed")
    assert (runs(node, "seed"), runs(node, "migrate")) == (1, 2)
    (server,), (slow,) = node.containers(service="once/server"), node.containers(service="once/slow")

    docker("stop", server)  # exits with 0
    wait_for(node, "once/server", phase="pending", restarts=0)
    docker("start", server)
    wait_for(node, "once/server", is_ready=True, restarts=0)
    docker("kill", server)
    wait_for(node, "once/server", is_ready=True, restarts=1, exit_code=137)

    node.kill()
    node.file("out/go", "")
    assert docker("wait", slow).strip() == "0"
    docker("stop", server)
    node.start()
    wait_for(node, "once/slow", phase="completed")
    wait_for(node, "once/server", is_ready=True)
    assert "once/seed completed 1/1" in deploy(node, "once", **services).good().out
    assert [runs(node, name) for name in ("seed", "slow", "migrate")] == [1, 1, 2]
    assert state_of(node, "once/slow") == ("1/1", "completed")

    node.cli("restart", "once/seed").good()
    wait_for(node, "once/seed", phase="completed", revision=2)
    assert runs(node, "seed") == 2


def test_servers_with_a_restart_policy_are_healthy_and_follow_it(node):
    routed = {"expose": ["8080"], "labels": {"orca.domain": "no.localhost"}}
    services = {
        "never": shell(f"echo hello > /tmp/index.html; {SERVE}", restart="no", **routed),
        "retry": shell(SERVE, restart="on-failure:1"),
        "client": shell(SERVE, restart="no", depends_on=["never", "retry"]),
    }
    out = deploy(node, "policy", **services).good().out
    assert all(f"policy/{name} is healthy, 1/1 ready" in out for name in services), out
    assert state_of(node, "policy/retry") == ("1/1", "healthy")
    assert node.through_proxy("/", host="no.localhost").text == "hello\n"

    broken = {**services, "never": shell("exit 3", restart="no", healthcheck={"test": "false"}, **routed)}
    failed = deploy(node, "policy", **broken)
    assert (failed.code, "exit code 3" in failed.err) == (1, True), failed
    assert node.through_proxy("/", host="no.localhost").text == "hello\n"

    (retry,) = node.containers(service="policy/retry")
    docker("kill", retry, *node.containers(service="policy/client"))
    wait_for(node, "policy/retry", is_ready=True, restarts=1)
    docker("kill", retry)
    wait_for(node, "policy/retry", phase="failed", restarts=1)
    wait_for(node, "policy/client", phase="failed", restarts=0)
    node.wait_rollout("policy/retry", "failed")
    until(lambda: "policy/client" in node.cli("alerts").out, "an alert names the failed service")

    out = deploy(node, "policy", **services).good().out
    assert all(f"policy/{name} is healthy, 1/1 ready" in out for name in services), out


def test_failing_healthcheck_stops_traffic_and_kills_only_on_request(node):
    check = {"test": "test -f /tmp/ok", "interval": "200ms", "timeout": "10s", "retries": 2}
    script = f"sleep 2; echo hello > /tmp/index.html; touch /tmp/ok; {SERVE}"  # unhealthy before it has started
    deploy(
        node,
        "health",
        kept=shell(script, healthcheck=check, expose=["8080"], labels={"orca.domain": "kept.localhost"}),
        killed=shell(script, healthcheck={**check, "x-orca-restart": True}),
    ).good()
    started = node.started_at(service="health/kept")
    assert node.copies("health/killed")[0]["restarts"] == 0

    for name in ("kept", "killed"):
        run_in(node, f"health/{name}", "rm", "/tmp/ok")
    wait_for(node, "health/kept", is_ready=False, health="unhealthy")
    assert "unhealthy" in node.cli("ps", "health/kept").good().out
    assert "health/kept.1 unhealthy: exit code 1" in node.cli("status").out
    wait_for(node, "health/killed", is_ready=True, restarts=1)

    run_in(node, "health/kept", "touch", "/tmp/ok")
    wait_for(node, "health/kept", is_ready=True, health=None, restarts=0)
    assert node.through_proxy("/", host="kept.localhost").text == "hello\n"
    assert node.started_at(service="health/kept") == started


def test_healthcheck_of_an_image_gates_dependents(node):
    ensure_image(CHECKED_IMAGE, changes=["HEALTHCHECK --interval=1h --retries=30 CMD wget -qO- http://127.0.0.1:8080/"])
    late = f"sleep 3; echo ready > /tmp/index.html; {SERVE}"
    held = f"until test -f /out/release; do sleep 0.1; done; echo ready > /tmp/index.html; {SERVE}"
    services = {
        "db": shell(late, image=CHECKED_IMAGE),
        "tuned": counted(node, "tuned", held, image=CHECKED_IMAGE, healthcheck={"interval": "200ms", "retries": 1}),
        "off": shell("sleep 999", image=CHECKED_IMAGE, healthcheck={"disable": True}),
        "app": counted(
            node,
            "app",
            "wget -qO- http://db:8080/ http://tuned:8080/ > /out/seen",
            depends_on={name: {"condition": "service_healthy"} for name in ("db", "tuned", "off")},
        ),
    }
    node.cli("deploy", "-d", node.file("image/compose.yaml", yaml.safe_dump({"services": services}))).good()
    wait_for(node, "image/tuned", health="unhealthy")
    node.file("out/release", "")
    deploy(node, "image", **services).good()
    wait_for(node, "image/app", phase="completed")
    assert ((node.directory / "out/seen").read_text(), runs(node, "app")) == ("ready\nready\n", 1)
    unhealthy = {one["service"] for one in node.events() if one["kind"] == "allocation.unhealthy"}
    assert unhealthy & {"image/db", "image/tuned"} == {"image/tuned"}

    started = node.started_at(service="image/off")
    services["off"]["healthcheck"] = {"interval": "200ms", "retries": 2}
    deploy(node, "image", **services)
    wait_for(node, "image/off", health="unhealthy")
    assert node.started_at(service="image/off") == started


@needs_own_engine
def test_server_comes_back_after_a_reboot_and_a_one_shot_does_not():
    with tempfile.TemporaryDirectory(prefix="orca-", ignore_cleanup_errors=True) as made, own_engine(Path(made)) as one:
        url = f"unix://{one.socket}"
        ensure_image(host=url)
        with running_node(config=f'docker_url = "{url}"\n', engine=url) as node:
            deploy(node, "boot", server=shell(SERVE), seed=counted(node, "seed", "true")).good()
            wait_for(node, "boot/seed", phase="completed")
            node.stop()
            one.stop()
            one.start()
            node.start()
            wait_for(node, "boot/server", is_ready=True, exit_code=0)
            wait_for(node, "boot/seed", phase="completed")
            assert runs(node, "seed") == 1


def test_limits_reserve_nothing_and_a_worker_stops_before_its_queue(node):
    cores = os.process_cpu_count()
    finish = "sleep 2; wget -q -O /out/saved http://queue:8080/job; exit 0"
    worker = counted(node, "worker", f"trap '{finish}' TERM; sleep 999 & wait", cpus=cores, depends_on=["queue"])
    queue = shell(f"echo done > /tmp/job; {SERVE}", cpus=cores, expose=[8080])
    deploy(node, "jobs", queue=queue, worker=worker | {"stop_grace_period": "20s"}).good()
    assert "it ran" in node.cli("run", "jobs/queue", "--", "echo", "it ran").good().out

    node.cli("down", "jobs", "--yes").good()
    assert (node.directory / "out" / "saved").read_text() == "done\n"


def test_request_in_flight_gets_the_stop_grace_period(node):
    wait = "touch /out/asked; until test -f /out/stopping; do sleep 0.1; done"
    handler = f"#!/bin/sh\n{wait}; printf 'Content-Type: text/plain\\r\\n\\r\\nfinished\\n'"
    Path(node.file("out/cgi-bin/slow", handler)).chmod(0o755)
    script = "httpd -p 8080 -h /out; trap 'touch /out/stopping' TERM; until test -f /out/received; do sleep 0.1; done"
    web = counted(node, "web", script, stop_grace_period="2m", expose=["8080"], labels={"orca.domain": "grace.test"})
    deploy(node, "grace", web=web).good()
    with socket.create_connection(("127.0.0.1", node.ingress), timeout=60) as link, link.makefile("rb") as response:
        link.sendall(b"GET /cgi-bin/slow HTTP/1.0\r\nHost: grace.test\r\n\r\n")
        until((node.directory / "out/asked").exists, "the request has arrived")
        node.cli("stop", "grace/web", "--detach").good()
        assert response.read().endswith(b"finished\n")
    (node.directory / "out/received").touch()


def test_update_without_a_health_check_routes_only_to_a_replica_that_listens(node):
    def release(number, boot):
        script = f"echo {number} >/tmp/index.html; {boot}; {SERVE}"
        return shell(script, expose=[8080], **{"x-orca": {"domain": "boot.test"}})

    def responses():
        return {fetch(node.ingress, "GET", "/", headers={"host": "boot.test"}).text for _ in range(10)}

    deploy(node, "boot", web=release(1, "true")).good()
    old = node.containers(service="boot/web")
    services = {"web": release(2, "until test -f /tmp/go; do sleep 0.1; done")}
    node.cli("deploy", "--detach", node.file("boot/compose.yaml", yaml.safe_dump({"services": services}))).good()
    wait_for(node, "boot/web", revision=2, reason="port 8080: Connection refused")
    assert responses() == {"1\n"}

    (new,) = set(node.containers(service="boot/web")) - set(old)
    docker("exec", new, "busybox", "touch", "/tmp/go")
    deploy(node, "boot", **services).good()
    assert responses() == {"2\n"}
