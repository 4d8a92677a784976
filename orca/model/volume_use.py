"""What a spec says about how its replicas use their volumes."""

import re
from typing import Final

from orca.model.spec import ContainerImage, ExecCheck, PlacementStrategy, ServiceSpec
from orca.model.storage import Volume

_SERVERS: Final = (
    "postgres(ql)?|postgis|pgvector|timescaledb(-ha)?|mysqld?|mariadbd?|percona|mongo(d|db)?|mssql|sqlservr|redis"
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
    words = (*(source.entrypoint or ()), *(source.command or ()))
    scripts = words[2:3] if words[1:2] == ("-c",) else ()
    programs = (program for script in scripts for program in re.findall(r"(?:^|exec |&& |; )([\w./-]+)", script))
    names = (re.split("[:@]", name.rpartition("/")[2])[0] for name in (source.image, *words[:1], *programs))
    return any(map(_PROGRAM.fullmatch, names)) or _DATA_PATH.fullmatch(volume.mount.target) is not None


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
