"""A replicated Postgres with a client on every host, which writes by the service's name and has no timeouts."""

import re
import time
from pathlib import Path

import yaml

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.postgres_client import CLIENT
from tests.support.hosts.registry import PGDATA

SERVICE = "ledger/db"
# Prints the time and name of each acknowledged row. Most of the time it is waiting for a response.
WRITER = r"""
insert="insert into entries select gen_random_uuid() from pg_sleep(0.1) returning extract(epoch from now()), name;"
while :; do yes "$$insert" | psql -qAt -v ON_ERROR_STOP=1; sleep 0.2; done
"""
LOGGED_ROW = re.compile(r'"log":"([\d.]+)\|([\da-f-]{36})\\n"')
LOGIN = {"PGHOST": "db", "PGUSER": "app", "PGPASSWORD": "secret", "PGCONNECT_TIMEOUT": "2"}


class Ledger:
    def __init__(self, cluster):
        self.cluster = cluster
        self.acknowledged = {}
        self.database = {
            "image": "postgres:15",
            "environment": {"POSTGRES_USER": "app", "POSTGRES_PASSWORD": "secret"},
            "volumes": [f"data:{PGDATA}"],
            "healthcheck": {"test": "pg_isready -h 127.0.0.1 -U app", "interval": "10s"},
        }

    def attempt(self, *options, **changes):
        """Deploy the database with `changes`, and return the result."""
        client = {**CLIENT, "command": ["sh", "-c", WRITER], "environment": LOGIN, "restart": "always"}
        services = {"db": self.database | changes, "client": {**client, "deploy": {"mode": "global"}}}
        operator = self.cluster.operator
        project = {"name": "ledger", "services": services, "volumes": {"data": {}}}
        operator.path("ledger.yaml").write_text(yaml.safe_dump(project))
        return operator.orca("deploy", "ledger.yaml", *options)

    def deploy(self, **changes):
        self.database |= changes
        return self.attempt().good()

    def create_table(self):
        self.sql("create table entries (name text primary key)")

    def view(self, host=None):
        service = (host or self.cluster.live[0]).get(f"/v1/services/{SERVICE}").get("service", {})
        return service.get("postgres") or {"members": [], "problem": "not replicated"}

    def settle(self, standbys=2, host=None):
        """Wait until that many standbys stream and could take over. Return the primary's host."""

        def primary():
            view = self.view(host)
            streaming = [one for one in view["members"] if one["is_synchronous"] and one["lag_bytes"] is not None]
            is_settled = len(streaming) == standbys and not view["problem"]
            return is_settled and next(one["node_name"] for one in view["members"] if one["node"] == view["primary"])

        name = wait_for(primary, f"{standbys} standbys stream")
        return next(one for one in self.cluster.hosts if one.name == name)

    def sql(self, statement, host=None):
        """Run a statement by the service's name."""
        host = host or self.cluster.live[0]
        return host.docker("exec", *host.container_ids("ledger/client"), "psql", "-qAtc", statement).split()

    def writes(self, host):
        """Return the start time of each write that the client on `host` has had acknowledged."""
        rows = {}
        for container in host.containers("ledger/client"):
            # A power cut leaves zeros in the log file, and `docker logs` shows nothing that follows them.
            log = Path(container["LogPath"]).read_text()
            for started_at, name in LOGGED_ROW.findall(log):
                rows[name] = float(started_at)
        self.acknowledged |= rows
        return list(rows.values())

    def check(self, hosts=None):
        """Assert that the clients on `hosts` can write, and that no acknowledged row is lost."""
        now, hosts = time.time(), hosts or self.cluster.live
        for host in hosts:
            wait_for(lambda host=host: max(self.writes(host), default=0) > now, f"the client on {host.name} writes")
        lost = self.acknowledged.keys() - self.sql("select name from entries", hosts[0])
        assert not lost, f"{len(lost)} of {len(self.acknowledged)} acknowledged rows are lost"
