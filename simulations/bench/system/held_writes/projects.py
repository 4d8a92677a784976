"""Deploy the benchmark's projects on one cluster, each when a row first needs it."""

import functools
import json
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import psutil

from simulations.bench.report import print_progress
from simulations.bench.system.held_writes import app, clients
from tests.support.apps.failover import failover_view, set_failover, wait_for_protection
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import Blog
from tests.support.hosts.cluster import Cluster, wait_for
from tests.support.hosts.host import Host
from tests.support.hosts.registry import PGDATA

PGBENCH_SCALE = 16
"""With fewer branches than clients, these would mostly wait for each other's locks."""
QUIET_PERCENT = 20
SETTLE_S_MAX = 5
NGINX = """daemon off; events {}
http { access_log off; keepalive_requests 1000000; server { listen 80; return 200 ''; } }"""


@dataclass
class Project:
    cluster: Cluster
    name: str
    port: int
    """The port that it publishes."""
    owner: Host | None = None

    @property
    def domain(self):
        return f"{self.name}.test"

    def deploy(self, service, *, fails_over):
        volumes = {"data": {}}
        compose = {"x-orca": {"failover": fails_over}, "services": {"app": service}, "volumes": volumes}
        host = self.cluster.hosts[0]
        host.path(self.name).mkdir()
        host.path(f"{self.name}/compose.yaml").write_text(json.dumps({"name": self.name, **compose}))
        host.orca("deploy", f"{self.name}/compose.yaml", "--timeout", "900s").good()
        (replica,) = self.cluster.ready_replicas(f"{self.name}/app")
        self.owner = replica.host

    def wait_for_standbys(self):
        """Wait until both standbys have the project's data."""

        def has_caught_up():
            return not any(standby["behind_since_ms"] for standby in failover_view(self, self.owner)["standbys"])

        assert wait_for_protection(self) is self.owner
        wait_for(has_caught_up, f"the standbys of {self.name} have caught up")
        subprocess.run(["sync"], check=True)


class Projects:
    """With `is_database_full`, the large database has no holes between its pieces."""

    def __init__(self, cluster, *, is_database_full):
        self._cluster = cluster
        self._is_database_full = is_database_full

    @functools.cached_property
    def files(self):
        return self._deploy_held_app("files", 9001)

    @functools.cached_property
    def plain(self):
        """The app on a plain volume, on the same host as `files`."""
        with self._cluster.placing_on(self.files.owner):
            return self._deploy_app("empty", 9002, fails_over=False)

    @functools.cached_property
    def small(self):
        """The app with nothing but its database."""
        return self._deploy_held_app("empty", 9006, name="small")

    @functools.cached_property
    def nginx(self):
        """It responds so quickly that the proxy's own time decides the rate."""
        project = Project(self._cluster, "nginx", 0)
        service = {
            "image": "nginx:stable",
            "command": ["sh", "-c", 'echo "$$0" > /tmp/nginx.conf; exec nginx -c /tmp/nginx.conf', NGINX],
            "volumes": ["data:/data"],
            "x-orca": {"port": 80, "domain": project.domain},
        }
        project.deploy(service, fails_over=True)
        project.wait_for_standbys()
        return project

    @functools.cached_property
    def blog(self):
        push_app_image(self._cluster.registry, "mariadb:10")
        site = Blog(self._cluster, self._cluster.hosts[0])
        set_failover(site)
        site.install()
        return site

    @functools.cached_property
    def pieces(self):
        return self._deploy_held_app("full-pieces" if self._is_database_full else "pieces", 9003)

    @functools.cached_property
    def directory(self):
        return self._deploy_held_app("directory", 9004)

    @functools.cached_property
    def postgres(self):
        project = Project(self._cluster, "postgres", 9005)
        service = {
            "image": "postgres:15",
            "environment": {"POSTGRES_PASSWORD": clients.PASSWORD},
            "ports": [f"{project.port}:5432"],
            "volumes": [f"data:{PGDATA}"],
            "healthcheck": {"test": "pg_isready -h 127.0.0.1 -U postgres", "interval": "1s", "retries": 120},
        }
        project.deploy(service, fails_over=True)
        wait_for_protection(project)
        clients.pgbench(project, "-i", "-I", "dtGvp", "-s", str(PGBENCH_SCALE))
        project.wait_for_standbys()
        return project

    def _deploy_held_app(self, kind, port, name=""):
        project = self._deploy_app(kind, port, name, fails_over=True)
        project.wait_for_standbys()
        # These start the helper processes, and show the owner that each standby can apply an increment.
        clients.request_times_s(project, "POST", 1, 2)
        return project

    def _deploy_app(self, kind, port, name="", *, fails_over):
        project = Project(self._cluster, name or kind, port)
        service = {
            "image": "python:3.11-slim",
            "init": True,
            "command": ["python3", "-c", Path(app.__file__).read_text(), kind],
            "ports": [f"{port}:9000"],
            "volumes": ["data:/data"],
            "x-orca": {"port": 80, "domain": project.domain},
        }
        project.deploy(service, fails_over=fails_over)
        return project


def let_settle():
    """Give the hosts a moment to finish the work that the last step has left them."""
    end_at = time.monotonic() + SETTLE_S_MAX
    while (busy_percent := psutil.cpu_percent(0.5)) > QUIET_PERCENT:
        if time.monotonic() >= end_at:
            print_progress(f"the cores are still {busy_percent:.0f}% busy")
            return
