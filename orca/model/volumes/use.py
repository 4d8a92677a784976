"""What a spec says about how its replicas use their volumes."""

import re
from typing import Final

from orca.model.spec.service import ContainerImage, ExecCheck, PlacementStrategy, ServiceSpec
from orca.model.volumes.storage import Volume, pinned_volumes

_POSTGRES: Final = "postgres(ql)?|postgis|pgvector|timescaledb(-ha)?"
_SERVERS: Final = (
    f"{_POSTGRES}|mysqld?|mariadbd?|percona|mongo(d|db)?|mssql|sqlservr|redis"
    "|redis-stack|valkey|keydb|dragonfly|etcd|clickhouse|cockroach|cassandra|scylla|couchdb|influxdb?2?|neo4j"
    "|elasticsearch|opensearch|meilisearch|qdrant|rabbitmq|(cp-)?kafka|redpanda|zookeeper|nats|prometheus|minio"
)
_PROGRAM: Final = re.compile(rf"({_SERVERS})(-server|_safe)?")
_DATA_PATH: Final = re.compile(rf"(/(var/lib|var/opt|usr/share|bitnami)/({_SERVERS})|/data/db)(/.*)?")


def is_database_volume(spec: ServiceSpec, volume: Volume) -> bool:
    """Return whether a well-known server, which needs its files to itself, writes to `volume`."""
    source = spec.source
    if volume.mount.read_only or not isinstance(source, ContainerImage):
        return False
    return any(map(_PROGRAM.fullmatch, _program_names(source))) or _DATA_PATH.fullmatch(volume.mount.target) is not None


def runs_postgres(spec: ServiceSpec) -> bool:
    """Return whether the service keeps the files of a Postgres server, going by its image, command or data path."""
    volumes = pinned_volumes(spec)
    if not volumes or spec.is_job or not isinstance(spec.source, ContainerImage):
        return False
    if any(volume.mount.target.startswith("/var/lib/postgresql") for volume in volumes):
        return True
    return any(re.fullmatch(_POSTGRES, name) for name in _program_names(spec.source))


def _program_names(source: ContainerImage) -> list[str]:
    words = (*(source.entrypoint or ()), *(source.command or ()))
    scripts = words[2:3] if words[1:2] == ("-c",) else ()
    programs = (program for script in scripts for program in re.findall(r"(?:^|exec |&& |; )([\w./-]+)", script))
    return [re.split("[:@]", name.rpartition("/")[2])[0] for name in (source.image, *words[:1], *programs)]


def expects_one_host(spec: ServiceSpec) -> bool:
    """Return whether `spec` has settings with Compose's meaning, or asks for its replicas to be packed together.

    Stored specs do not name their file format. The first release stored a Compose health check as two equal probes.
    """
    if spec.healthcheck is not None or spec.restart.may_finish or spec.placement.strategy is PlacementStrategy.BIN_PACK:
        return True
    return spec.liveness is not None and spec.liveness == spec.readiness and isinstance(spec.liveness.check, ExecCheck)


def uses_replica_number(spec: ServiceSpec) -> bool:
    """Return whether the command gives each replica an identity, as that of clustered software does."""
    source = spec.source
    words = (*(source.entrypoint or ()), *(source.command or ())) if isinstance(source, ContainerImage) else ()
    return any("ORCA_SLOT" in word for word in words)
