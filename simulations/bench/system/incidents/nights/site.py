"""Perform the steps of a night: people's actions through the API, and accidents without Orca's knowledge."""

import io
import json
import subprocess
import tarfile
from pathlib import PurePosixPath
from typing import assert_never

from simulations.bench.system.incidents.nights.apps import FAULT_FILE
from simulations.bench.system.incidents.nights.definition import (
    PEOPLE,
    Acknowledge,
    Break,
    Command,
    Deploy,
    Drain,
    KillNode,
    Mend,
    Scale,
    Silence,
    StartNode,
)
from simulations.bench.system.incidents.project import POLL_INTERVAL_S
from simulations.bench.system.incidents.services import service_file
from tests.support.http_client import fetch
from tests.support.images import docker
from tests.support.waiting import pause, until

SILENCE_S = 3600
ALERT_TIMEOUT_S = 30


class Site:
    """The nodes of a night by name, and the people who operate them through `n1`."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.node = nodes["n1"]
        self._tokens = {}
        for name, role in PEOPLE.items():
            created = self.node.cli("token", "create", "--api", name, "--role", role, "--json").good()
            self._tokens[name] = created.json()["token"]

    def perform(self, event, by=""):
        match event:
            case Break(service, fault, line):
                self._write_fault(service, f"{fault}\n{line}")
            case Mend(service):
                self._write_fault(service, "")
            case KillNode(name):
                self.nodes[name].cut_power()
            case StartNode(name):
                self.nodes[name].start()
            case Deploy(project, table):
                self._post(by, "/v1/deploys", service_file(project, table))
            case Command(verb, service):
                self._post(by, f"/v1/services/{service}/{verb}", {})
            case Scale(service, replicas):
                self._post(by, f"/v1/services/{service}/scale", {"replicas": replicas})
            case Acknowledge(service, reason):
                alerts = until(lambda: self._alert_ids(service), f"{service} has an alert", ALERT_TIMEOUT_S)
                self._post(by, "/v1/alerts/ack", {"alerts": alerts, "reason": reason})
            case Silence(service, reason):
                self._post(by, "/v1/silences", {"service": service, "reason": reason, "ttl_s": SILENCE_S})
            case Drain(name, reason):
                self._post(by, f"/v1/nodes/{name}/drain", {"reason": reason})
            case _:
                assert_never(event)

    def _post(self, by, path, body):
        """Send a string as TOML, and any other body as JSON."""
        kind, text = ("toml", body) if isinstance(body, str) else ("json", json.dumps(body))
        headers = {"authorization": f"Bearer {self._tokens[by]}", "content-type": f"application/{kind}"}
        reply = fetch(self.node.api, "POST", path, body=text.encode(), headers=headers)
        assert reply.status < 300, f"POST {path}: {reply.text}"

    def _alert_ids(self, service):
        alerts = self.node.get("/v1/alerts").json()["alerts"]
        ids = [alert["id"] for alert in alerts if alert.get("service") == service]
        if not ids:
            pause(POLL_INTERVAL_S)
        return ids

    def _write_fault(self, service, text):
        """Copy the file into the containers. Unlike a command, that also works between two crashes."""
        path = PurePosixPath(FAULT_FILE)
        entry = tarfile.TarInfo(path.name)
        entry.size = len(text.encode())
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            tar.addfile(entry, io.BytesIO(text.encode()))

        def copy():
            containers = self.node.containers(service=service, every=True)
            try:
                for container in containers:
                    docker("cp", "-", f"{container}:{path.parent}", stdin=archive.getvalue())
            except subprocess.CalledProcessError:
                return False  # Orca removed the container meanwhile.
            return bool(containers)

        until(copy, f"the fault file of {service} is written", 15)
