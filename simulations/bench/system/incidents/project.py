"""Operate one project on a node: deploy it, break it, send it traffic and read its alerts."""

import base64
import contextlib
import http.client
import json
import threading
from dataclasses import dataclass
from typing import assert_never

from simulations.bench.system.incidents.definition import (
    DEADLINE,
    Deploy,
    Exec,
    ExecOutside,
    Remove,
    Restart,
    SetSecret,
    Stop,
)
from simulations.bench.system.incidents.services import domain, service_file
from tests.support.daemon import Node
from tests.support.http_client import fetch
from tests.support.images import docker
from tests.support.waiting import WaitTimeoutError, pause, until

CLIENTS = 4
"""Clients per path. One alone sends too few requests for an alert when each waits for a timeout."""
REQUEST_INTERVAL_S = 2.0
POLL_INTERVAL_S = 2.0


@dataclass(frozen=True)
class Project:
    node: Node
    name: str
    registry: str = ""
    outside_container: str = ""

    def set_secret(self, name, value):
        body = json.dumps({"values": {f"{self.name}/{name}": base64.b64encode(value.encode()).decode()}}).encode()
        reply = fetch(self.node.api, "PUT", "/v1/secrets", body=body, headers={"content-type": "application/json"})
        assert reply.status < 300, reply.text

    def deploy(self, service, deadline=""):
        reply = self.node.deploy_text(service_file(self.name, service, registry=self.registry, deadline=deadline))
        assert reply.status < 300, f"the deploy of {service['name']} was rejected: {reply.text}"

    def deploy_and_wait(self, service, deadline=""):
        self.deploy(service, deadline)
        self._wait_for_rollout(service["name"])

    def _wait_for_rollout(self, name):
        service_id = f"{self.name}/{name}"

        def is_complete():
            pause(0.5)
            view = self.node.service(service_id)
            return view["rollout"]["state"] == "completed" and view["ready"] == view["replicas"]

        until(is_complete, f"{service_id} is deployed", 120)

    def perform(self, step, deadline=DEADLINE):
        match step:
            case Deploy(service, waits=True):
                self.deploy_and_wait(service)
            case Deploy(service):
                self.deploy(service, deadline)
            case Restart(name):
                reply = self.node.post(f"/v1/services/{self.name}/{name}/restart")
                assert reply.status < 300, reply.text
                self._wait_for_rollout(name)
            case Stop(name):
                reply = self.node.post(f"/v1/services/{self.name}/{name}/stop")
                assert reply.status < 300, reply.text
            case Remove(name):
                reply = fetch(self.node.api, "DELETE", f"/v1/services/{self.name}/{name}")
                assert reply.status < 300, reply.text
            case SetSecret(name, value):
                self.set_secret(name, value)
            case Exec(name, command):
                self.node.cli("exec", f"{self.name}/{name}", "--", "sh", "-ec", command).good()
            case ExecOutside(command):
                docker("exec", self.outside_container, "sh", "-ec", command)
            case _:
                assert_never(step)

    def remove(self):
        for service in reversed(self.services()):
            self.perform(Remove(service["name"]))

    def services(self):
        return [one for one in self.node.get("/v1/status").json()["services"] if one["project"] == self.name]

    def alerts(self, include_resolved=False):
        """Return the project's alerts in the API's order, which has firing ones first."""
        reply = self.node.get(f"/v1/alerts?resolved={str(include_resolved).lower()}")
        assert reply.status == 200, reply.text
        return [alert for alert in reply.json()["alerts"] if (alert.get("service") or "").startswith(f"{self.name}/")]

    def request(self, name, path):
        """Send a request through the proxy. Return its status, or 0 if there is no response."""
        try:
            return self.node.through_proxy(path, domain(self.name, name), timeout_s=15).status
        except (OSError, http.client.HTTPException):
            return 0

    def check_traffic(self, paths):
        """Wait until the path of each service returns 200."""
        for name, path in paths.items():
            try:
                until(lambda name=name, path=path: self.request(name, path) == 200, f"{name}{path} returns 200", 20)
            except WaitTimeoutError as error:
                for command in (("ps",), ("events",), *(("logs", "-n", "15", f"{self.name}/{one}") for one in paths)):
                    error.add_note(str(self.node.cli(*command)))
                raise

    @contextlib.contextmanager
    def traffic(self, paths):
        """Request the path of each service continuously."""
        done = threading.Event()

        def send(name, path):
            while not done.wait(REQUEST_INTERVAL_S):
                self.request(name, path)

        threads = [threading.Thread(target=send, args=target, daemon=True) for target in [*paths.items()] * CLIENTS]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            done.set()
            for thread in threads:
                thread.join()
