"""The guestbook example on a cluster: what it should be serving, and the check that follows every step."""

import shutil
from dataclasses import dataclass

from tests.support.hosts.cluster import Cluster, wait_for
from tests.support.hosts.image_layers import EXAMPLE
from tests.support.hosts.writer import Writer

DOMAIN = "guestbook.localhost"
WEB, APP, DB, CACHE = (f"guestbook/{name}" for name in ("web", "app", "db", "cache"))


@dataclass
class Guestbook:
    cluster: Cluster
    writer: Writer
    version: str = "1"
    site_header: str = "guestbook"
    database_build: str = "1"
    web_replicas: int = 2

    def check_out(self, host):
        """Copy the example to one machine, with the edits made so far."""
        shutil.copytree(EXAMPLE, host.path("."), dirs_exist_ok=True)
        host.edit("app/app.py", 'VERSION = "1"', f'VERSION = "{self.version}"')
        host.edit("nginx.conf", 'X-Site "guestbook"', f'X-Site "{self.site_header}"')
        if self.database_build != "1":
            host.edit("compose.yaml", "image: postgres:15", "image: postgres:15\n    pull_policy: always")

    def deploy(self, host):
        """Deploy through `host`, from its terminal, and return the services that changed."""
        self.check_out(host.terminal)
        changes = host.terminal.orca("deploy", ".", "--json").good().json()["changes"]
        return {change["service"] for change in changes if change["action"] != "nothing"}

    @property
    def database_host(self):
        (replica,) = self.cluster.ready_replicas(DB)
        return replica.host

    def check_app(self):
        served = [replica.get(8000, "/version").json()["version"] for replica in self.cluster.ready_replicas(APP)]
        assert served == [self.version] * 2, f"the app serves {served} instead of version {self.version}"

    def check(self):
        """Assert the version that every replica serves, every acknowledged row, and the page on every ingress."""
        self.check_app()
        headers = [replica.get(80, "/healthz").headers["x-site"] for replica in self.cluster.ready_replicas(WEB)]
        expected = [self.site_header] * self.web_replicas
        assert headers == expected, f"nginx serves {headers} instead of {self.site_header}"
        build = self.writer.check().env["IMAGE_BUILD"]
        assert build == self.database_build, f"Postgres runs build {build} instead of {self.database_build}"
        self.cluster.ready_replicas(CACHE)
        for host in self.cluster.live:
            rows = set(self.writer.acknowledged)
            page = wait_for(lambda host=host: self._page(host), f"{host.name} serves the page")
            assert page["version"] == self.version, f"{host.name} serves version {page['version']}"
            assert page["views"] > 0, "Redis did not count the view"
            assert rows <= set(page["guests"]), f"the page on {host.name} lacks acknowledged rows"

    def _page(self, host):
        response = self.cluster.request(host, DOMAIN, "/")
        return response.json() if response.status == 200 else None
