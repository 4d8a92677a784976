"""One server behind a port that Docker publishes, and behind two held ports."""

import shutil
import socket

from tests.support.apps import port_server
from tests.support.apps.failover import wait_for_protection
from tests.support.hosts.compose_files import deploy_compose
from tests.support.hosts.network import entered

PLAIN_PORT = 7001
HELD_PORTS = (7002, 443)


class TwinPorts:
    """The server is unhealthy until a client has called it, as one is that waits for its set-up."""

    name = "twins"

    def __init__(self, cluster):
        self.cluster = cluster

    def deploy(self):
        service = {
            "image": "python-servers:1",
            "command": "python3 /server.py 0.0.0.0 7000",
            "restart": "always",
            "init": True,
            "ports": [f"{port}:7000" for port in (PLAIN_PORT, *HELD_PORTS)],
            "volumes": ["./server.py:/server.py:ro", "/data"],
            "healthcheck": {"test": "test -e /data/ready", "start_period": "10m", "start_interval": "1s"},
            "x-orca": {"ingress": {"unheld_ports": [PLAIN_PORT]}},
        }
        operator = self.cluster.operator
        operator.path(self.name).mkdir()
        shutil.copy(port_server.__file__, operator.path(f"{self.name}/server.py"))
        compose = {"x-orca": {"failover": True}, "services": {"app": service}}
        deploy_compose(operator, self.name, compose, "--detach")

    def owner(self):
        return wait_for_protection(self)

    def connector(self, address, port, timeout_s=60):
        """Return a function that connects from the clients' network."""

        def connect():
            with entered(f"/run/netns/{self.cluster.client.name}"):
                return socket.create_connection((address, port), timeout_s)

        return connect

    def greets(self, address, port):
        try:
            with self.connector(address, port, timeout_s=3)() as link:
                return bool(link.recv(1))
        except OSError:
            return False
