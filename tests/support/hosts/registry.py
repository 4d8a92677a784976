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

from tests.support.hosts import postgres_image
from tests.support.http_client import request
from tests.support.paths import CACHE
from tests.support.waiting import until

PORT = 5000
CACHED_LAYER_BYTES_MIN = 2**20
PATH = "PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/sbin:/usr/bin"
PGDATA = postgres_image.PGDATA
IMAGES = {
    "postgres:15": postgres_image.SETTINGS,
    "redis:7": {"Cmd": ["redis-server", "--protected-mode", "no"], "WorkingDir": "/data", "Volumes": {"/data": {}}},
    "redis:8": {"Cmd": ["redis-server", "--protected-mode", "no"], "WorkingDir": "/data"},
    "nginx:stable": {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"},
    "python:3.11-slim": {"Cmd": ["python3"]},
    "etcd:3": {"Cmd": ["etcd"]},
}
LAYERS = {"python": (0,), "etcd": (0, 2), "postgres": (0, 1, -1)}
"""Indexes into `image_layers()`, unless an image consists of the first two. -1 is Postgres's entrypoint."""


class Registry:
    def __init__(self, namespace, layers):
        self.url = f"http://{namespace.address}:{PORT}"
        self._namespace = namespace
        self._layers = [layer.read_bytes() for layer in layers]
        self._layers.append(postgres_image.entrypoint_layer(self._layers[0]))

    def push(self, image, build="1", name="", *, is_recompressed=False):
        """Point the tag, or `name`, at `image` with `IMAGE_BUILD=build` in its environment, and return the digest.

        Recompressed layers have the same files under another digest: their gzip header has another time.
        """
        layers = [self._layers[index] for index in LAYERS.get(image.partition(":")[0], (0, 1))]
        if is_recompressed:
            layers = [one[:4] + b"\1\0\0\0" + one[8:] for one in layers]
        env = [PATH, f"IMAGE_BUILD={build}", *IMAGES[image].get("Env", ())]
        return self.push_layers(name or image, {**IMAGES[image], "Env": env}, layers)

    def push_layers(self, image, settings, layers):
        """Point the tag at an image with these settings and compressed layers, and return its digest."""
        name, tag = image.split(":")
        repository = f"{self.url}/v2/{name}" if "/" in name else f"{self.url}/v2/library/{name}"
        config = {
            "os": "linux",
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
            "config": settings,
            "rootfs": {"type": "layers", "diff_ids": [_diff_id(one) for one in layers]},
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


def _diff_id(layer):
    """Return the digest of a layer's uncompressed content. It is cached, because decompressing takes seconds."""
    if len(layer) < CACHED_LAYER_BYTES_MIN:
        return _digest(gzip.decompress(layer))

    cached = CACHE / "diff-ids" / _digest(layer)
    if not cached.is_symlink():
        cached.parent.mkdir(parents=True, exist_ok=True)
        # A link is created in one step, so another test worker never reads half a digest.
        with contextlib.suppress(FileExistsError):
            cached.symlink_to(_digest(gzip.decompress(layer)))
    return str(cached.readlink())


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
