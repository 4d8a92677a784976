"""Another team's site on the same hosts, which the failover scenarios keep beside the project that they test."""

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.compose_files import deploy_compose
from tests.support.images import WEB_IMAGE

PORT = 8090
PAGE = "the neighbour's page"


class Neighbour:
    """A stateless site with a published port on every server. When a server is lost, its replica has nowhere to go."""

    def __init__(self, cluster):
        self._cluster = cluster

    def deploy(self, *constraints):
        """Deploy on every server that meets the placement `constraints`, and return this neighbour."""
        site = {
            "image": WEB_IMAGE,
            "pull_policy": "never",
            "command": ["sh", "-c", f'mkdir -p /www; echo "{PAGE}" >/www/index.html; exec httpd -f -p 80 -h /www'],
            "restart": "always",
            "stop_grace_period": "1s",
            "ports": [f"{PORT}:80"],
            "deploy": {"mode": "global", "placement": {"constraints": list(constraints)}},
        }
        deploy_compose(self._cluster.operator, "neighbour", {"services": {"site": site}})
        self.check()
        return self

    def check(self):
        """Assert that every live server serves the site, and that no other service responds in its place."""
        for host in self._cluster.live:
            wait_for(lambda host=host: self._is_served(host), f"{host.name} serves the neighbour")

    def _is_served(self, host):
        response = self._cluster.request(host, "neighbour.test", "/", port=PORT)
        assert response.status == 0 or response.text.strip() == PAGE, f"{host.name}: {response}"
        return response.status == 200
