"""A registry mirror that serves stand-ins for the official images, so that the example deploys unedited.

The stand-ins run Debian's builds of the same software, with the official images' volumes and stop signals.
"""

import contextlib
import gzip
import hashlib
import json
import os
import platform
import subprocess

from tests.support.http_client import request
from tests.support.waiting import until

PORT = 5000
PATH = "PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/sbin:/usr/bin"
PGDATA = "/var/lib/postgresql/data"
START_POSTGRES = """
as_postgres="setpriv --reuid postgres --regid postgres --clear-groups"
install -d -o postgres -g postgres -m 700 "$PGDATA"
if [ ! -f "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" > /tmp/password
    $as_postgres initdb --no-sync --auth=trust --pwfile=/tmp/password
    echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
fi
exec $as_postgres postgres -h '*'
"""
IMAGES = {
    "postgres:15": {
        "Cmd": ["sh", "-ec", START_POSTGRES],
        "Env": [f"PGDATA={PGDATA}"],
        "Volumes": {PGDATA: {}},
        "StopSignal": "SIGINT",
    },
    "redis:7": {"Cmd": ["redis-server", "--protected-mode", "no"], "WorkingDir": "/data", "Volumes": {"/data": {}}},
    "nginx:stable": {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
    "python:3.11-slim": {"Cmd": ["python3"]},
    "etcd:3": {"Cmd": ["etcd"]},
}
LAYERS = {"python": (0,), "etcd": (0, 2)}
"""Indexes into `image_layers()`, for the images that do not consist of the first two."""


class Registry:
    def __init__(self, namespace, layers):
        self.url = f"http://{namespace.address}:{PORT}"
        self._namespace = namespace
        self._layers = [layer.read_bytes() for layer in layers]
        self._diff_ids = [_digest(gzip.decompress(layer)) for layer in self._layers]

    def push(self, image, build="1"):
        """Point the tag at an image that has `IMAGE_BUILD=build` in its environment, and return its digest."""
        name, tag = image.split(":")
        repository = f"{self.url}/v2/library/{name}"
        indexes = LAYERS.get(name, (0, 1))
        layers = [self._layers[index] for index in indexes]
        config = {
            "os": "linux",
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "config": {**IMAGES[image], "Env": [PATH, f"IMAGE_BUILD={build}", *IMAGES[image].get("Env", ())]},
            "rootfs": {"type": "layers", "diff_ids": [self._diff_ids[index] for index in indexes]},
            "history": [{"created_by": "debootstrap"}] * len(layers),
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.docker.distribution.manifest.v2+json",
            "config": self._upload(repository, "container.image.v1+json", json.dumps(config).encode()),
            "layers": [self._upload(repository, "image.rootfs.diff.tar.gzip", layer) for layer in layers],
        }
        body = json.dumps(manifest).encode()
        self._put(f"{repository}/manifests/{tag}", body, manifest["mediaType"])
        return _digest(body)

    def _upload(self, repository, media_type, blob):
        digest = _digest(blob)
        started = request(self._namespace, "POST", f"{repository}/blobs/uploads/?mount={digest}&from=library/postgres")
        if started.status != 201:
            self._put(f"{started.headers['location']}&digest={digest}", blob, "application/octet-stream")
        return {"mediaType": f"application/vnd.docker.{media_type}", "size": len(blob), "digest": digest}

    def _put(self, url, body, media_type):
        response = request(self._namespace, "PUT", url, body=body, headers={"content-type": media_type})
        assert response.status == 201, response


def _digest(content):
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@contextlib.contextmanager
def running_registry(namespace, directory, layers):
    config = directory / "registry.yml"
    storage = {"filesystem": {"rootdirectory": str(directory / "registry")}}
    config.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": f":{PORT}"}}))
    command = namespace.command("docker-registry", "serve", str(config))
    with (
        (directory / "registry.log").open("wb") as log,
        subprocess.Popen(command, stdout=log, stderr=log, env={"PATH": os.environ["PATH"]}) as process,
    ):
        try:
            registry = Registry(namespace, layers)
            until(lambda: request(namespace, "GET", f"{registry.url}/v2/").status == 200, "the registry responds")
            for image in IMAGES:
                registry.push(image)
            yield registry
        finally:
            process.kill()
