"""Operate and break a cluster, through the API and ingress of one of its hosts."""

import base64
import contextlib
import http.client
import json
import socket
import threading
from dataclasses import dataclass, field

from simulations.bench.system.incidents.project import CLIENTS, REQUEST_INTERVAL_S
from simulations.bench.system.incidents.services import domain, service_file
from tests.support.hosts.cluster import Cluster, wait_for
from tests.support.http_client import Reply, request
from tests.support.waiting import pause

TUNNEL = ("-p", "udp", "--dport", "6882")


@dataclass(frozen=True)
class Site:
    """A fault of a host adds its repair to `undo`."""

    cluster: Cluster
    observer: str
    undo: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    def host(self, name):
        return next(host for host in self.cluster.hosts if host.name == name)

    def send(self, method, path, body=None):
        """Call the API. A string is sent as TOML, and any other body as JSON."""
        kind, text = ("toml", body) if isinstance(body, str) else ("json", None if body is None else json.dumps(body))
        connection = http.client.HTTPConnection("localhost")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(120)
            connection.sock.connect(str(self.host(self.observer).data / "api.sock"))
            connection.request(method, path, text, {"content-type": f"application/{kind}"})
            with connection.getresponse() as response:
                return Reply(response.status, {}, response.read())

    def call(self, method, path, body=None):
        """Return the body of a call that must succeed."""
        reply = self.send(method, path, body)
        assert reply.status < 300, f"{method} {path}: {reply.text}"
        return reply.json()

    def alerts(self):
        return self.call("GET", "/v1/alerts")["alerts"]

    def services(self, projects):
        return [one for one in self.call("GET", "/v1/status").get("services", ()) if one["project"] in projects]

    def set_secret(self, name, value):
        self.call("PUT", "/v1/secrets", {"values": {name: base64.b64encode(value.encode()).decode()}})

    def deploy(self, project, service):
        self.call("POST", "/v1/deploys", service_file(project, service))

    def wait_deployed(self, service):
        def is_complete():
            pause(1)
            view = self.call("GET", f"/v1/services/{service}")["service"]
            return view["rollout"]["state"] == "completed" and view["ready"] == view["replicas"]

        wait_for(is_complete, f"{service} is deployed")

    def stop(self, service):
        self.call("POST", f"/v1/services/{service}/stop", {})

    def shell(self, service, command):
        """Run a command in one replica, without Orca's knowledge. It must succeed."""
        replica = self.cluster.replicas(service)[0]
        return replica.host.docker("exec", "--user", "0", replica.container["Id"], "sh", "-ec", command)

    def run_job(self, service):
        self.host(self.observer).orca("run", "--detach", service).good()

    def request(self, service, path):
        """Return the status of a request from outside the cluster, or 0 if there is no response."""
        url, headers = f"http://{self.host(self.observer).address}{path}", {"host": domain(*service.split("/"))}
        return request(self.cluster.client, "GET", url, headers=headers, timeout_s=15).status

    @contextlib.contextmanager
    def traffic(self, paths):
        """Request the path of each service continuously, and yield the growing lists of their statuses."""
        done, statuses = threading.Event(), {service: [] for service in paths}

        def send(service, path):
            while not done.wait(REQUEST_INTERVAL_S):
                statuses[service].append(self.request(service, path))

        for target in [*paths.items()] * CLIENTS:
            threading.Thread(target=send, args=target, daemon=True).start()
        try:
            yield statuses
        finally:
            done.set()

    def cut_power(self, *names):
        hosts = [self.host(name) for name in names]
        for host in hosts:
            host.cut_power()
        self.undo.callback(self.cluster.power_on, *hosts)

    def stop_engine(self, name):
        self.host(name).stop_engine()
        self.undo.callback(self.host(name).start_engine)

    def block(self, name, *match):
        self.host(name).network.block(*match)
        self.undo.callback(self.host(name).network.unblock)

    def fill_disk(self, name):
        self.undo.callback(self.host(name).path("/var/tmp/dump").unlink)
        assert "No space left" in self.host(name).run("dd", "if=/dev/zero", "of=/var/tmp/dump", "bs=1M").err
