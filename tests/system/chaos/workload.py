"""The services under test, as the operator's files describe them.

All servers listen on one port and all databases have one password, so a connection that goes astray succeeds.
"""

import json
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import yaml

from tests.support.hosts.registry import PGDATA

DATABASES = ("orders", "users")
REPLICATED = "ledger"
"""A third database, with a Postgres standby on each of the other hosts."""
ALL_DATABASES = (*DATABASES, REPLICATED)
PRESS = "press"
"""A project of its own, whose volumes fail over. Its host is their owner."""
NAMED = ("api", "auth")
"""Clients call these by name."""
DOMAINS = {"web": "shop.test", "site": "blog.test"}
"""These are behind the ingress. They belong to two projects that share a network."""
SERVERS = (*NAMED, *DOMAINS)
CLIENT = "shop/client"
SEED_JOB = "jobs/seed"
PASSWORD = "secret"
RENAMED = "-new"


class Release(NamedTuple):
    """The values that a server finds in its environment, its image and its secret.

    The containerd store inspects a "recompressed" image as empty, because the hosts have its layer already.
    """

    env: str = "0"
    image: str = "0"
    secret: str = "0"


@dataclass
class Service:
    """`role` is its first name, and identifies it across renames.

    `declared` are all releases that were ever deployed, and `revisions` those that a deploy reported as healthy.
    `migration` is a shell command that must succeed first. With `build_step`, the deploy builds the image.
    """

    role: str
    name: str
    release: Release
    replicas: int = 1
    is_removed: bool = False
    migration: str = ""
    build_step: str = ""
    declared: set = field(default_factory=set)
    revisions: dict = field(default_factory=dict)

    def __post_init__(self):
        self.declared.add(self.release)

    @property
    def project(self):
        return {"site": "blog", PRESS: PRESS}.get(self.role, "shop")

    @property
    def id(self):
        return f"{self.project}/{self.name}"

    @property
    def volume(self):
        return f"shop/{self.role}-data"

    @property
    def other_name(self):
        return self.role if self.name != self.role else self.role + RENAMED


def role_of(name):
    return name.removesuffix(RENAMED)


def protocols_of(role):
    return ("sql",) if role in ALL_DATABASES else ("ingress",) if role in DOMAINS else ("tcp", "udp")


class Workload:
    """`tag` marks this run's Postgres processes. Clients report to the address `report_to`."""

    def __init__(self, registry, tag, report_to, *, has_replication=True):
        self.services = {
            role: Service(role, role, Release(image="0-recompressed" if role in {"api", "web"} else "0"))
            for role in (*SERVERS, *DATABASES)
        }
        if has_replication:
            self.services[REPLICATED] = Service(REPLICATED, REPLICATED, Release(), replicas=3)
        self._registry = registry
        self._tag = tag
        self._report_to = report_to
        self._pushed = {}

    def subject(self, role):
        """Return the service that a step is aimed at."""
        return Service(PRESS, "db", Release()) if role == PRESS else self.services[role]

    def of_project(self, project):
        return [one for one in self.services.values() if one.project == project and not one.is_removed]

    def write_files(self, host, services, *, has_client=False):
        """Push the images of `services`, which share a project, and write their Compose file. Return its name."""
        document = {"name": services[0].project, "services": {}, "volumes": {}, "secrets": {}, "networks": {}}
        for one in services:
            if one.role in ALL_DATABASES:
                document["services"][one.name] = self._database(one)
                document["volumes"][f"{one.role}-data"] = {}
                continue
            self._push(one)
            host.path(f"{one.role}.key").write_text(one.release.secret)
            document["services"][one.name] = server = _server(one)
            if one.migration:
                document["services"]["migrate"] = {"image": "python:3.11-slim", "command": ["sh", "-c", one.migration]}
                server["depends_on"] = {"migrate": {"condition": "service_completed_successfully"}}
            if one.build_step:
                host.path("build").mkdir(exist_ok=True)
                host.path("build/Dockerfile").write_text(f"FROM {server.pop('image')}\nRUN {one.build_step}\n")
                server |= {"build": "./build", "pull_policy": "build"}
            document["secrets"][f"{one.role}-key"] = {"file": f"./{one.role}.key"}
            document["networks"] |= {"edge": {"name": "edge"}} if one.role in DOMAINS else {}
        if has_client:
            document["services"]["client"] = self._client()
        host.path("compose.yaml").write_text(yaml.safe_dump(document).replace("$", "$$"))
        return "compose.yaml"

    def write_seed_job(self, host, number):
        """Write the Compose file of a one-shot that reports each of its runs. Return its name."""
        report = json.dumps({"name": f"seed job {number}", "via": "job", "sent_at": 0}).encode()
        program = f"import socket; socket.socket(type=socket.SOCK_DGRAM).sendto({report}, {self._report_to})"
        project, name = SEED_JOB.split("/")
        job = {"image": "python:3.11-slim", "command": ["python3", "-c", program]}
        host.path("compose.yaml").write_text(yaml.safe_dump({"name": project, "services": {name: job}}))
        return "compose.yaml"

    def _push(self, service):
        build = service.release.image
        if self._pushed.get(service.role) != build:
            self._registry.push("python:3.11-slim", build, f"{service.role}:1", is_recompressed="recompressed" in build)
            self._pushed[service.role] = build

    def _database(self, service):
        settings = {
            "chaos.volume": f"{self._tag}/{service.role}",
            "chaos.service": service.name,
            "chaos.release": service.release.env,
            "shared_buffers": "broken" if service.release.env == "broken" else "8MB",
        }
        options = "".join(f" -c {key}={value}" for key, value in settings.items())
        return {
            "image": "postgres:15",
            "command": f"postgres{options}".split(),
            "environment": {"POSTGRES_PASSWORD": PASSWORD},
            "expose": ["5432"],
            "volumes": [f"{service.role}-data:{PGDATA}"],
            "restart": "always",
            **({"x-orca": {"postgres": {"standbys": 2}}} if service.role == REPLICATED else {}),
        }

    def _client(self):
        roles = (*NAMED, *DATABASES)
        targets = [(name, via) for role in roles for name in (role, role + RENAMED) for via in protocols_of(role)]
        targets += [(REPLICATED, "sql")] if REPLICATED in self.services else []
        settings = {"targets": targets, "password": PASSWORD, "report_to": self._report_to}
        return _python("tests.system.chaos.client_program", {"SETTINGS": json.dumps(settings)}) | {
            "deploy": {"mode": "global"}
        }


def _python(module, environment):
    command = ["python3", "-c", Path(find_spec(module).origin).read_text()]
    return {"image": "python:3.11-slim", "command": command, "environment": environment, "restart": "always"}


def _server(service):
    # Without a health check, a Compose service is healthy after a second, in which Python may not even have started.
    labels = {"orca.health": "/"}
    routed = {"labels": labels | {"orca.domain": DOMAINS.get(service.role)}, "networks": ["edge"], "expose": ["8000"]}
    return _python("tests.system.chaos.server_program", {"SERVICE": service.name, "RELEASE": service.release.env}) | {
        "image": f"{service.role}:1",
        "pull_policy": "always",
        "secrets": [{"source": f"{service.role}-key", "target": "key"}],
        "deploy": {"replicas": service.replicas},
        **(routed if service.role in DOMAINS else {"labels": labels, "expose": ["8000", "8000/udp"]}),
    }
