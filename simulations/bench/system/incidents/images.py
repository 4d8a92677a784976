"""Load the benchmark's images into Docker: the cached Debian layers, plus one layer of files for each image."""

import gzip
import hashlib
import io
import json
import platform
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.hosts.image_layers import image_layers
from tests.support.hosts.registry import PATH, PGDATA
from tests.support.images import BUSYBOX, docker

REPOSITORY = "images.invalid"
RECIPE_LABEL = "orca.bench.recipe"
PYTHON, SERVERS, ETCD = (0,), (0, 1), (0, 2)
"""Indexes into `image_layers()`."""
ARCHITECTURE, FOREIGN_ARCHITECTURE = ("amd64", "arm64") if platform.machine() == "x86_64" else ("arm64", "amd64")
ELF_MACHINES = {"amd64": 62, "arm64": 183}


@dataclass(frozen=True)
class ForeignBinary:
    """A static executable whose ELF header names another architecture, so the kernel refuses to run it."""

    def content(self):
        binary = BUSYBOX.read_bytes()
        return binary[:18] + ELF_MACHINES[FOREIGN_ARCHITECTURE].to_bytes(2, "little") + binary[20:]


@dataclass(frozen=True)
class Image:
    """An image. Relative paths in `files` are in `/app`, and `config` adds to the OCI configuration."""

    tag: str
    command: tuple[str, ...]
    files: Mapping[str, str | ForeignBinary] = field(default_factory=dict)
    layers: tuple[int, ...] = PYTHON
    config: Mapping[str, object] = field(default_factory=dict)
    architecture: str = ARCHITECTURE


POSTGRES_ENTRYPOINT = """#!/bin/sh -e
as_postgres="setpriv --reuid postgres --regid postgres --clear-groups"
install -d -o postgres -g postgres -m 700 "$PGDATA"
if [ ! -f "$PGDATA/PG_VERSION" ]; then
    echo "$POSTGRES_PASSWORD" > /tmp/password
    $as_postgres initdb --no-sync --auth=trust --pwfile=/tmp/password
    echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"
    $as_postgres postgres --single postgres < /docker-entrypoint-initdb.d/schema.sql > /dev/null
fi
exec $as_postgres "$@"
"""
NGINX_CONF = """user www-data;
pid /run/nginx.pid;
error_log stderr notice;
events {}
http {
    access_log /dev/stdout;
    include /etc/nginx/conf.d/*.conf;
}
"""
SERVER_IMAGES = (
    Image(
        "postgres:15",
        ("postgres",),
        {"/usr/local/bin/docker-entrypoint.sh": POSTGRES_ENTRYPOINT},
        SERVERS,
        {"Entrypoint": ["docker-entrypoint.sh"], "Env": [PATH, f"PGDATA={PGDATA}"], "StopSignal": "SIGINT"},
    ),
    Image("redis:7", ("redis-server",), layers=SERVERS, config={"WorkingDir": "/data"}),
    Image("nginx:1.22", ("nginx", "-g", "daemon off;"), {"/etc/nginx/nginx.conf": NGINX_CONF}, SERVERS),
    Image("etcd:3.4", ("etcd",), layers=ETCD),
)


def load_images(images, docker=docker):
    """Load the server images and `images`, unless they are current. They stay in Docker for the next run."""
    layers = image_layers()
    source = Path(__file__).read_text()
    recipes = {_sha256(repr((image, layers[0].name, source)).encode()): image for image in (*SERVER_IMAGES, *images)}
    missing = {
        recipe: image
        for recipe, image in recipes.items()
        if not docker("images", "-q", "--filter", f"label={RECIPE_LABEL}={recipe}", f"{REPOSITORY}/{image.tag}")
    }
    if missing:
        docker("load", "-q", stdin=_archive(missing, [gzip.decompress(layer.read_bytes()) for layer in layers]))


def _archive(images, shared_layers):
    """Return the images, given by recipe hash, in the format of `docker save`."""
    shared = [_sha256(layer) for layer in shared_layers]
    blobs = dict(zip(shared, shared_layers, strict=True))
    manifest = []
    for recipe, image in images.items():
        files = {
            str(Path("/app", path)).lstrip("/"): content.encode() if isinstance(content, str) else content.content()
            for path, content in image.files.items()
        }
        own_layer = _tar(files)
        layers = [*(shared[index] for index in image.layers), _sha256(own_layer)]
        defaults = {"Cmd": image.command, "Env": [PATH, "PYTHONUNBUFFERED=1"], "WorkingDir": "/app"}
        config = {
            "os": "linux",
            "architecture": image.architecture,
            "config": {**defaults, "Labels": {RECIPE_LABEL: recipe}, **image.config},
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{layer}" for layer in layers]},
        }
        blobs |= {layers[-1]: own_layer, f"{recipe}.json": json.dumps(config).encode()}
        manifest.append({"Config": f"{recipe}.json", "RepoTags": [f"{REPOSITORY}/{image.tag}"], "Layers": layers})
    return _tar({**blobs, "manifest.json": json.dumps(manifest).encode()})


def _tar(files):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for path, content in files.items():
            entry = tarfile.TarInfo(path)
            entry.size = len(content)
            entry.mode = 0o755 if content.startswith((b"#!", b"\x7fELF")) else 0o644
            tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def _sha256(content):
    return hashlib.sha256(content).hexdigest()
