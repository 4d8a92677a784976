"""Compose services pinned to hosts, and `psql` inside one of their containers."""

import contextlib
import subprocess

import yaml

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.registry import PGDATA

PSQL = ("psql", "-U", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1")
CLIENT = {"image": "postgres:15", "command": ["sleep", "infinity"], "stop_signal": "SIGKILL", "tmpfs": PGDATA}


def on(name, service):
    return {**service, "restart": "always", "deploy": {"placement": {"constraints": [f"node.hostname == {name}"]}}}


def deploy(cluster, project, services, **top_level):
    operator = cluster.operator
    operator.path(f"{project}.yaml").write_text(yaml.safe_dump({"name": project, "services": services, **top_level}))
    operator.orca("deploy", f"{project}.yaml").good()


def remove(cluster, *services):
    cluster.orca("rm", "--yes", *services)
    wait_for(lambda: not any(map(cluster.replicas, services)), f"{services} are removed")


def address_of(replica):
    (network,) = replica.container["NetworkSettings"]["Networks"].values()
    return network["IPAddress"]


class Client:
    def __init__(self, cluster, service):
        (self.replica,) = cluster.replicas(service)

    def command(self, server):
        env = ("-e", "PGPASSWORD=secret", "-e", "PGCONNECT_TIMEOUT=10")
        container = self.replica.container["Id"]
        return ["docker", "-H", self.replica.host.docker_url, "exec", "-i", *env, container, *PSQL, "-h", server]

    def attempt(self, statement, server="db", timeout_s=10):
        command = [*self.command(server), "-d", f"connect_timeout={timeout_s}"]
        return subprocess.run(command, input=statement, capture_output=True, text=True, check=False, timeout=120)

    def sql(self, statement, server="db"):
        done = self.attempt(statement, server)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def is_rejected(self, server):
        """Return whether the network, rather than Postgres or DNS, stops a connection."""
        error = self.attempt("select 1", server, timeout_s=2).stderr
        return any(text in error for text in ("timeout expired", "closed the connection", "Connection re"))

    def is_routed(self):
        """Return whether Postgres sees this client's cluster address, which it does not through the relay."""
        return self.attempt("select inet_client_addr()").stdout.strip() == address_of(self.replica)

    @contextlib.contextmanager
    def session(self):
        with subprocess.Popen(self.command("db"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:

            def ask(statement):
                print(f"{statement};", file=psql.stdin, flush=True)
                return psql.stdout.readline().strip()

            try:
                yield ask
            finally:
                psql.kill()
