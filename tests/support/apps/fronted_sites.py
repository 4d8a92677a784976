"""Reference apps without a route: one behind another project's proxy, and one behind a reverse tunnel."""

import contextlib
import subprocess
from pathlib import Path

from tests.support.apps.failover import set_failover
from tests.support.apps.sites import Blog, Comments, Site
from tests.support.hosts.compose_files import deploy_compose
from tests.support.http_client import request
from tests.support.loopback_sshd import SSHD

PORT = 8081
NO_SETTINGS = "ingress: {}"
TUNNEL = """
  tunnel:
    image: fronts:1
    restart: always
    init: true
    entrypoint: [sh, -c, 'install -m 600 /key /tmp/key; while :; do "$$@"; sleep 1; done', sh]
    command: >
      ssh -N -R {port}:isso:8080 -i /tmp/key -o StrictHostKeyChecking=accept-new -o ExitOnForwardFailure=yes
      -o UserKnownHostsFile=/tmp/known_hosts {server}
    configs: [key]
    x-orca:
      ingress: {{}}
      placement: {{ beside: [isso] }}

configs:
  key: {{ file: ./key }}
"""
"""In its usual place, `known_hosts` would be data outside the volumes, and the project only partly protected."""
SSHD_CONFIG = """
HostKey {key}
AuthorizedKeysFile {key}.pub
AuthenticationMethods publickey
StrictModes no
PidFile none
MaxSessions 0
AllowTcpForwarding remote
GatewayPorts yes
# A tunnel that has lost power must give up its port.
ClientAliveInterval 2
"""


class FrontedSite(Site):
    def __init__(self, cluster):
        super().__init__(cluster)
        self.edit("compose.yaml", "domain: .*", NO_SETTINGS)
        set_failover(self)

    def address(self, through):
        return (through or self.cluster.live[0]).address

    def request(self, path, body=None, content_type="application/json", *, through=None, domain=None):
        url = f"http://{self.address(through)}:{PORT}{path}"
        headers = {"host": domain or self.domain, "content-type": content_type}
        return request(self.cluster.client, "GET" if body is None else "POST", url, body=body, headers=headers)

    def stop_holding(self):
        self.host.edit(f"{self.name}/compose.yaml", NO_SETTINGS, "ingress: { hold: false, unheld_calls: true }")
        return self.shell("orca deploy").good()


class ProxiedBlog(FrontedSite, Blog):
    """Caddy runs on every host. It meets WordPress on a network that was created by hand, as most guides have it."""

    def install(self):
        for host in self.cluster.hosts:
            host.docker("network", "create", "proxy")
        caddy = {
            "image": "fronts:1",
            "command": "caddy reverse-proxy --from :80 --to wordpress:80",
            "restart": "always",
            "ports": [f"{PORT}:80"],
            "networks": ["default", "proxy"],
            "deploy": {"mode": "global"},
        }
        deploy_compose(self.host, "edge", {"services": {"caddy": caddy}, "networks": {"proxy": {"external": True}}})

        self.edit("compose.yaml", "expose: .*", "networks: [default, proxy]")
        self.edit("compose.yaml", "\nvolumes:", "\nnetworks: { proxy: { external: true } }\nvolumes:")
        super().install()


class TunnelledComments(FrontedSite, Comments):
    """The tunnel runs beside Isso, so that visitors still reach an owner that is cut off from its standbys."""

    def address(self, _through):
        return self.cluster.client.address

    @contextlib.contextmanager
    def tunnel_server(self, directory):
        """Run the public end of the tunnel in the clients' network, and add the other end to the project."""
        key = directory / "key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        self.host.path(f"{self.name}/key").write_text(key.read_text())
        self.edit("compose.yaml", r"\Z", TUNNEL.format(port=PORT, server=self.cluster.client.address))

        config = directory / "sshd_config"
        config.write_text(SSHD_CONFIG.format(key=key))
        Path("/run/sshd").mkdir(exist_ok=True)
        with subprocess.Popen(self.cluster.client.command(SSHD, "-D", "-e", "-f", config)) as server:
            try:
                yield
            finally:
                server.kill()
