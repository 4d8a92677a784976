"""Projects that fail over and deploy in seconds, because they need only the busybox image that every host has."""

import shlex

from tests.support.apps.failover import make_owner, wait_for_protection
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.compose_files import deploy_compose
from tests.support.http_client import request
from tests.support.images import WEB_IMAGE

UPLOAD_TIMEOUT_S = 200
CREATED = r"Status: 201 Created\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
"""busybox closes the connection in any case. Without that header, the ingress could try to use it again."""
HANDLERS = {
    "stream": 'cat >"/data/$QUERY_STRING"',
    "collect": 'cat >/tmp/body; cat /tmp/body >"/data/$QUERY_STRING"',
}
"""`stream` writes a body to the volume as it arrives. `collect` first keeps all of it elsewhere, as PHP does."""


class SmallProject:
    """One service that runs a shell `script`, with a volume at /data. If it `is_routed`, it serves on port 8080."""

    def __init__(self, cluster, name, script, *, is_routed=False, constraints=()):
        self.cluster = cluster
        self.name = name
        self.domain = f"{name}.test"
        self._service = {
            "image": WEB_IMAGE,
            "pull_policy": "never",
            "command": ["sh", "-c", script.replace("$", "$$")],
            "restart": "always",
            "stop_grace_period": "1s",
            "volumes": ["data:/data"],
            "deploy": {"placement": {"constraints": list(constraints)}},
        }
        if is_routed:
            self._service |= {"expose": ["8080"], "x-orca": {"domain": self.domain}}

    def deploy(self, **settings):
        """Deploy with these keys of `failover`, and return the owner once it has two standbys."""
        self.submit(**settings)
        return wait_for_protection(self)

    def submit(self, **settings):
        """Deploy with these keys of `failover`."""
        compose = {
            "name": self.name,
            "x-orca": {"failover": settings or True},
            "services": {"app": self._service},
            "volumes": {"data": {}},
        }
        deploy_compose(self.cluster.operator, self.name, compose)

    def move_to(self, host):
        """Make `host` the owner."""
        make_owner(self, host)
        self.cluster.ready_replicas(f"{self.name}/app")

    def remove(self):
        self.cluster.orca("down", self.name, "--volumes", "--yes")

    def find(self, host, directory, file, action):
        """Return the words that a `find` action prints for `file`, in `live` or `snapshots` of the host's pool."""
        place = f"{host.pool_file.with_name('mnt')}/{self.name}-*/{directory}"
        return host.run("sh", "-c", f"find {place} -name {file} {action}").out.split()


class BackgroundWriter(SmallProject):
    """Appends a line to a file every `interval_s`. No response waits for those writes."""

    def __init__(self, cluster, name, interval_s):
        super().__init__(cluster, name, f"while true; do date >>/data/log; sleep {interval_s}; done")


class FileStore(SmallProject):
    """Stores the body of each POST as a file."""

    def __init__(self, cluster, name):
        steps = ["mkdir -p /tmp/www/cgi-bin", "cd /tmp/www/cgi-bin"]
        for handler, store in HANDLERS.items():
            program = f"#!/bin/sh -e\n{store}\nprintf '{CREATED}'\n"
            steps.append(f"printf %s {shlex.quote(program)} >{handler}")
        steps += ["busybox chmod +x *", "exec httpd -f -p 8080 -h /tmp/www"]
        super().__init__(cluster, name, " && ".join(steps), is_routed=True)

    def deploy(self, **settings):
        owner = super().deploy(**settings)
        for host in self.cluster.live:
            wait_for(lambda host=host: self.post(host, "first", [b"x"]).status == 201, f"{host.name} takes a file")
        return owner

    def post(self, through, file, chunks, handler="stream"):
        """Send a list of `chunks` as one file through the ingress of a host, and return the response."""
        url = f"http://{through.address}/cgi-bin/{handler}?{file}"
        headers = {"host": self.domain, "content-length": str(sum(map(len, chunks)))}
        return request(self.cluster.client, "POST", url, body=chunks, headers=headers, timeout_s=UPLOAD_TIMEOUT_S)
