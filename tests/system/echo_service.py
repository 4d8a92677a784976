"""A TCP echo service, and a client that opens sockets inside a container."""

import contextlib
import re
import socket
from pathlib import Path

from tests.support.hosts.network import socket_in
from tests.support.service_files import worker
from tests.support.waiting import until

PORT = 7000
"""No service file declares it."""


def echo(name, version="one", *, node="n1", replicas=1, more=""):
    """Return a service that greets with its version and host name, then echoes."""
    command = f"exec busybox nc -ll -p {PORT} -e sh -c 'echo {version} $HOSTNAME; exec cat'"
    readiness = f'[service.readiness]\nexec = ["sh", "-c", "busybox netstat -ltn | grep {PORT}"]'
    return worker(name, command, replicas=replicas, more=f'{more}\n{readiness}\n[service.placement]\nnode = "{node}"')


def echoes(connection):
    connection.sendall(b"x")
    return connection.recv(1) == b"x"


def start(host):
    """Start the daemon and wait until it has adopted every replica."""
    host.spawn("up")
    wait_until_adopted(host)


def wait_until_adopted(host):
    def is_adopted():
        allocations = host.get("/v1/allocations").get("allocations")
        return allocations is not None and all(one["is_ready"] for one in allocations if one["desired"] == "running")

    until(is_adopted, "all replicas are ready")


class Client:
    """Opens sockets inside the newest container of a service."""

    def __init__(self, host, service, project="default"):
        container = host.containers(f"{project}/{service}")[0]
        self.host, self.id = host, container["Id"]
        self.address = next(iter(container["NetworkSettings"]["Networks"].values()))["IPAddress"]
        self.namespace = Path(f"/proc/{host.init}/root{container['NetworkSettings']['SandboxKey']}")

    def resolve(self, name):
        output = self.host.docker("exec", self.id, "sh", "-c", f"busybox ping -c1 -W1 {name}; true")
        return re.findall(r"\(([\d.]+)\)", output)[0]

    def open(self, kind=socket.SOCK_STREAM):
        created = socket_in(self.namespace, kind)
        created.settimeout(30)
        return created

    @contextlib.contextmanager
    def session(self, address):
        with self.open() as connection:
            connection.connect((address, PORT))
            yield connection, connection.recv(100).decode().split()

    def version(self, address):
        with self.session(address) as (_, greeting):
            return greeting[0]
