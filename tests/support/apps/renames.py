"""A small site that is renamed and taken down, so that a restore has more to bring back than data."""

import re

from tests.support.apps.failover import failover_view, wait_for_protection
from tests.support.hosts.cluster import wait_for

COMPOSE = """
name: notes
x-orca: {{failover: true}}
volumes: {{{volume}: {{}}}}
services:
  {service}:
    image: python:3.11-slim
    command: python3 -m http.server 80 -d /files
    stop_grace_period: 1s
    expose: ["80"]
    volumes: ["{volume}:/files"]
    x-orca: {{domain: notes.test}}
"""


class Notes:
    """Serves the file `note` from its volume."""

    name = "notes"

    def __init__(self, cluster):
        self.cluster = cluster

    def deploy(self, service, volume, note):
        """Deploy under these names, write `note`, and return what the command has printed."""
        self.cluster.operator.path("notes.yaml").write_text(COMPOSE.format(service=service, volume=volume))
        done = self.cluster.orca("deploy", "notes.yaml", "--prune", "--yes")
        (replica,) = self.cluster.ready_replicas(f"notes/{service}")
        replica.host.docker("exec", replica.container["Id"], "sh", "-c", f"set -C; printf {note} >/files/note")
        return done.out + done.err

    def served(self):
        """Return the note, which every ingress must serve."""
        (body,) = {self.cluster.request(host, "notes.test", "/note").body for host in self.cluster.live}
        return body.decode()


def rename_take_down_and_restore(cluster):
    """Writing a note fails if there is one already, so each deploy also shows that its volume starts empty."""
    notes = Notes(cluster)
    notes.deploy("web", "files", "first")
    notes.deploy("app", "uploads", "second")
    cluster.orca("volume", "rm", "notes/files", "--yes")
    cluster.orca("restore", "notes", "--before-deploy", "--yes")
    assert notes.served() == "first"
    planned = cluster.orca("plan", "notes.yaml", "--prune")
    assert "brings back the code of deploy 2" in planned.err
    cluster.orca("restore", "notes", "--undo", "--yes")
    assert notes.served() == "second"

    owner = wait_for_protection(notes)
    hint = re.search(r"orca (restore notes --at \S+)", cluster.orca("down", "notes", "--volumes", "--yes").out)[1]
    owner.cut_power()
    wait_for(lambda: failover_view(notes).get("owner_name") not in {None, owner.name}, "a standby has the history")
    cluster.power_on(owner)
    notes.deploy("site", "uploads", "third")
    cluster.orca(*hint.split(), "--yes")
    assert notes.served() == "second"

    cluster.orca("down", "notes", "--volumes", "--erase-history", "--yes")
    for host in cluster.hosts:
        pool = host.pool_file.with_name("mnt")
        wait_for(lambda host=host, pool=pool: "notes-" not in host.run("ls", str(pool)).good().out, "the copy is gone")
