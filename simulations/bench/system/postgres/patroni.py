"""Debian's Patroni and etcd on the test hosts, in strict synchronous mode with the shortest timers that it supports."""

import json
import shutil
import subprocess
from pathlib import Path

import yaml

from tests.support.hosts.cluster import wait_for

PACKAGES = "patroni postgresql-15 etcd-server etcd-client python3-etcd"
PROGRAMS = Path("/usr/lib/postgresql/15/bin")
DISK = "/disk/patroni"
CONFIGURATION = "/etc/patroni.yml"
DYNAMIC_SETTINGS = {
    "ttl": 20,
    "loop_wait": 1,
    "retry_timeout": 3,
    "primary_start_timeout": 0,
    "synchronous_mode": True,
    "synchronous_mode_strict": True,
    "postgresql": {"use_pg_rewind": True, "parameters": {"wal_log_hints": "on"}},
}


def missing_programs():
    return [name for name in ("patroni", "etcd", "etcdctl", str(PROGRAMS / "postgres")) if not shutil.which(name)]


class Patroni:
    def __init__(self, hosts):
        self._hosts = hosts
        self._processes = {}

    def start(self, host):
        """Start etcd and Patroni, unless they are running."""
        peers = ",".join(f"{peer.name}=http://{peer.address}:2380" for peer in self._hosts)
        peer_url, client_url = f"http://{host.address}:2380", f"http://{host.address}:2379"
        etcd = (
            "etcd", "--enable-v2", "--name", host.name, "--data-dir", "/var/tmp/etcd", "--initial-cluster", peers,
            "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url,
            "--listen-client-urls", client_url, "--advertise-client-urls", client_url,
        )  # fmt: skip
        host.path(CONFIGURATION).write_text(yaml.safe_dump(self._configuration(host)))
        host.run("chown", "postgres:", DISK).good()
        as_postgres = ("setpriv", "--reuid", "postgres", "--regid", "postgres", "--clear-groups")
        for name, command in (("etcd", etcd), ("patroni", (*as_postgres, "/usr/bin/patroni", CONFIGURATION))):
            if (host, name) not in self._processes or self._processes[host, name].poll() is not None:
                with (host.directory / f"{name}.log").open("ab") as log:
                    words = host.inside("PYTHONPATH=", "HOME=/tmp", *command)
                    self._processes[host, name] = subprocess.Popen(words, stdout=log, stderr=log)

    def stop(self, host):
        """Shut both down cleanly, in the order of their systemd units."""
        for name in ("patroni", "etcd"):
            host.run("pkill", "--exact", name)
            self._processes[host, name].wait()

    def settle(self):
        """Wait until one standby is synchronous and the other streams. Return the host of each role."""

        def primary():
            listing = self._control("list", "--format", "json")
            members = json.loads(listing.out) if listing.code == 0 else ()
            running = {
                one["Role"]: one["Member"]
                for one in members
                if one["State"] == "running" and one.get("Lag in MB", 0) == 0
            }
            return running.keys() == {"Leader", "Sync Standby", "Replica"} and running

        roles = wait_for(primary, "Patroni has two standbys")
        return {role: next(host for host in self._hosts if host.name == name) for role, name in roles.items()}

    def lead_on(self, host):
        """Make `host` the primary and etcd's leader. Only the synchronous standby can take over."""
        while (roles := self.settle())["Leader"] is not host:
            if roles["Replica"] is host:
                self._control("restart", "bench", roles["Sync Standby"].name, "--force")
            else:
                self.switch_over(roles)
        endpoints = ",".join(f"{peer.address}:2379" for peer in self._hosts)
        (status,) = host.run("etcdctl", "--endpoints", f"{host.address}:2379", "endpoint", "status", "-wjson").json()
        member = f"{status['Status']['header']['member_id']:x}"
        host.run("etcdctl", "--endpoints", endpoints, "move-leader", member).good()

    def switch_over(self, roles):
        names = ("--master", roles["Leader"].name, "--candidate", roles["Sync Standby"].name)
        self._control("switchover", "bench", *names, "--force")

    def _control(self, *words):
        return self._hosts[0].run("env", "PYTHONPATH=", "/usr/bin/patronictl", "-c", CONFIGURATION, *words)

    def _configuration(self, host):
        return {
            "scope": "bench",
            "name": host.name,
            "restapi": {"listen": f"{host.address}:8008", "connect_address": f"{host.address}:8008"},
            # With the v3 API, Patroni 3.0 can fail for good to record its synchronous standby.
            "etcd": {"hosts": [f"{peer.address}:2379" for peer in self._hosts]},
            "bootstrap": {"dcs": DYNAMIC_SETTINGS},
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": f"127.0.0.1,{host.address}:5432",
                "connect_address": f"{host.address}:5432",
                "data_dir": f"{DISK}/data",
                "bin_dir": str(PROGRAMS),
                "pgpass": "/tmp/pgpass",
                "basebackup": {"checkpoint": "fast"},
                "remove_data_directory_on_rewind_failure": True,
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": ["local all all trust", "host all,replication all all trust"],
                "parameters": {"unix_socket_directories": "/tmp"},
            },
        }
