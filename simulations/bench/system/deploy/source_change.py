"""Time one changed source line until it is served, with the same Compose project on Orca and on Docker Compose."""

import math
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from simulations.bench.docker_sandbox import fetch_body, until
from simulations.bench.system.deploy.clusters import PORT, Cluster
from simulations.bench.system.deploy.parts import (
    HOSTS,
    SETTLE_S,
    TIMEOUT_S,
    Results,
    Users,
    client_load,
    count_failures,
)
from tests.support.hosts.docker_release import current_docker_directory
from tests.support.hosts.host import HOME, Host
from tests.support.images import WEB_IMAGE

CHANGE: Final = "source change, until served"
COMMAND: Final = "source change, until the command exits"
_POLL_S: Final = 0.05
_RATE: Final = 50.0
_DOCKERFILE: Final = f'FROM {WEB_IMAGE}\nCOPY app.sh /app.sh\nCMD ["sh", "/app.sh"]\n'
_SOURCE: Final = f"mkdir -p /tmp/www\necho {{release}} > /tmp/www/index.html\nexec httpd -f -p {PORT} -h /tmp/www\n"
_SERVICE: Final = "name: app\nservices:\n  web:\n    build: .\n    init: true\n"
"""Without `init`, the server would ignore SIGTERM and Compose would wait ten seconds for it."""


class Project:
    """A project that `command` builds and deploys on the first of `hosts`, and that each serves on `port`."""

    def __init__(self, hosts: Sequence[Host], command: Sequence[str], settings: str, port: int) -> None:
        self._hosts, self._command, self._port = hosts, command, port
        hosts[0].path("Dockerfile").write_text(_DOCKERFILE)
        hosts[0].path("compose.yaml").write_text(_SERVICE + settings)
        self._release()

    def change(self, users: Users) -> Results:
        """Deploy a changed line under load."""
        with client_load(
            users._replace(rate=_RATE), [f"http://{one.address}:{self._port}/" for one in self._hosts]
        ) as load:
            times = self._release()
            time.sleep(SETTLE_S)
        return times | {f"{CHANGE}, failed": count_failures(self._command[0], load)}

    def _release(self) -> Results:
        """Time the command, and the last moment at which any host responds with anything but the new line."""
        release = str(time.time_ns())  # never in the build cache
        self._hosts[0].path("app.sh").write_text(_SOURCE.format(release=release))
        began, serves_since = time.monotonic(), math.inf

        def is_over() -> bool:
            nonlocal serves_since
            is_served = all(fetch_body(one.address, self._port) == release for one in self._hosts)
            serves_since = min(serves_since, time.monotonic()) if is_served else math.inf
            return command.done() and bool(command.result().good()) and is_served

        with ThreadPoolExecutor(1) as thread:
            command = thread.submit(self._hosts[0].run, *self._command)
            until(is_over, "every host serves the change", timeout_s=TIMEOUT_S, pause_s=_POLL_S)
        return {CHANGE: serves_since - began, COMMAND: time.monotonic() - began}


def use_engines_buildx(host: Host) -> None:
    """Give both contenders the buildx of the engine's release. Compose needs 0.17 or later."""
    plugin = f"{HOME}/.docker/cli-plugins/docker-buildx"
    host.run("mount", "--bind", str(current_docker_directory() / "bin/docker-buildx"), plugin).good()


def on_orca(_cluster: Cluster, hosts: Sequence[Host], users: Users) -> Results:
    """Change a project with one replica for each host, behind the ingress."""
    use_engines_buildx(hosts[0])
    settings = f"    expose: [{PORT}]\n    deploy: {{replicas: {HOSTS}}}\n    labels: {{orca.path: /}}\n"
    return Project(hosts, ("orca", "deploy"), settings, 80).change(users)


def on_compose(hosts: Sequence[Host], users: Users) -> Results:
    """Change one container with a published port, on the first host."""
    use_engines_buildx(hosts[0])
    command = ("docker", "compose", "up", "--build", "--detach")
    return Project(hosts[:1], command, f'    ports: ["{PORT}:{PORT}"]\n', PORT).change(users)
