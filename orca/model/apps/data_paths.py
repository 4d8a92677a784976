"""Where well-known servers keep their data. Each gets a volume there, also if its image declares none.

A deploy stores the path in the spec, as `ContainerImage.data_path`. So neither an upgrade nor a change of this table
replaces a container.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, ServiceSpec

_DATA_PATHS: Final = {
    "clickhouse": ("/var/lib/clickhouse",),
    "clickhouse/clickhouse-server": ("/var/lib/clickhouse",),
    "dragonflydb/dragonfly": ("/data",),
    "eclipse-mosquitto": ("/mosquitto/data",),
    "eqalpha/keydb": ("/data",),
    "getmeili/meilisearch": ("/meili_data",),
    "gitea/gitea": ("/data", "/var/lib/gitea"),
    "grafana/grafana": ("/var/lib/grafana",),
    "grafana/grafana-enterprise": ("/var/lib/grafana",),
    "grafana/grafana-oss": ("/var/lib/grafana",),
    "influxdb": ("/var/lib/influxdb2", "/var/lib/influxdb", "/var/lib/influxdb3"),
    "louislam/uptime-kuma": ("/app/data",),
    "mariadb": ("/var/lib/mysql",),
    "minio/minio": ("/data",),
    "mongo": ("/data/db",),
    "mysql": ("/var/lib/mysql",),
    "n8nio/n8n": ("/home/node/.n8n",),
    "nodered/node-red": ("/data",),
    "postgres": ("/var/lib/postgresql", "/var/lib/postgresql/data"),
    "prom/prometheus": ("/prometheus",),
    "rabbitmq": ("/var/lib/rabbitmq",),
    "redis": ("/data",),
    "redis/redis-stack": ("/data",),
    "redis/redis-stack-server": ("/data",),
    "registry": ("/var/lib/registry",),
    "valkey": ("/data",),
    "valkey/valkey": ("/data",),
    "valkey/valkey-bundle": ("/data",),
    "vaultwarden/server": ("/data",),
}
"""By the makers' repository. The first path gets the volume, unless one of another version has a volume already."""
KNOWN_PATHS: Final = frozenset(path for paths in _DATA_PATHS.values() for path in paths)


def data_paths_of(image: str) -> tuple[str, ...]:
    """Return the paths of a well-known image, also from a mirror. Others' images of a server have other paths."""
    *directories, last = image.partition("@")[0].split("/")
    name = last.partition(":")[0]
    parent = directories[-1] if directories else "library"
    is_registry_host = len(directories) == 1 and ("." in parent or ":" in parent)
    return _DATA_PATHS.get(name if parent == "library" or is_registry_host else f"{parent}/{name}", ())


def with_data_path(spec: ServiceSpec, present: ServiceSpec | None = None) -> ServiceSpec:
    """Return a pinned `spec` with the volume that its server lacks. `present` is the service's current revision.

    A path that it has stays, because an image that is built on the server's has the same one under any name.
    """
    source = spec.source
    if not isinstance(source, ContainerImage) or is_run(spec) or spec.schedule or spec.postgres is not None:
        return spec
    chosen = [mount.target for mount in spec.mounts]
    if spec.failover is not None:
        chosen += spec.failover.disposable

    path = "" if present is None else data_path_of(present)
    if not path:
        paths = data_paths_of(source.image)
        if not paths or any(is_covered(candidate, (*chosen, *source.volumes)) for candidate in paths):
            return spec
        path = paths[0]
    return spec if is_covered(path, chosen) else replace(spec, source=replace(source, data_path=path))


def data_path_of(spec: ServiceSpec) -> str:
    """Return the path at which Orca has given the service a volume; empty if it has not."""
    return spec.source.data_path if isinstance(spec.source, ContainerImage) else ""


def is_covered(path: str, directories: Iterable[str]) -> bool:
    """Return whether `path` is one of `directories`, or lies in one."""
    return any(f"{path}/".startswith(f"{directory.rstrip('/')}/") for directory in directories)
