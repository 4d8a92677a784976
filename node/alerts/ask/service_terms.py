"""The words by which people describe a service without naming it, such as "postgres" or "the database". No I/O."""

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orca.model.ids import ServiceId
from orca.model.services.views import ServiceView
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, ServiceSpec


class _Product(NamedTuple):
    """A well-known server. Without `names`, any server of that role."""

    names: tuple[str, ...]
    roles: tuple[str, ...]
    port: int | None = None
    data_path: str | None = None


_DATABASE: Final = ("database", "databases", "db", "dbs", "sql", "datastore")
_CACHE: Final = ("cache", "caches")
_BROKER: Final = ("broker", "queue", "mq")
_POSTGRES: Final = ("postgres", "postgresql", "pg", "psql", "pgsql", "postgis", "pgvector", "timescaledb")
_PRODUCTS: Final = (
    _Product(_POSTGRES, _DATABASE, 5432, "/var/lib/postgresql"),
    _Product(("mysql", "mariadb", "mysqld", "percona"), _DATABASE, 3306, "/var/lib/mysql"),
    _Product(("mongo", "mongodb", "mongod"), _DATABASE, 27017, "/data/db"),
    _Product(("mssql", "sqlserver"), _DATABASE, 1433, "/var/opt/mssql"),
    _Product(("clickhouse",), _DATABASE, None, "/var/lib/clickhouse"),
    _Product(("cockroach", "cockroachdb"), _DATABASE, 26257),
    _Product(("cassandra", "scylla"), _DATABASE, 9042),
    _Product(("couchdb",), _DATABASE, 5984),
    _Product(("influxdb",), _DATABASE),
    _Product(("redis", "valkey", "keydb"), _CACHE, 6379),
    _Product(("memcached",), _CACHE, 11211),
    _Product(("rabbitmq", "rabbit", "amqp"), _BROKER, 5672),
    _Product(("kafka", "redpanda"), _BROKER, 9092),
    _Product(("nats",), _BROKER, 4222),
    _Product(("elasticsearch", "opensearch", "elastic"), (), 9200),
    *(_Product((name,), ()) for name in ("nginx", "caddy", "traefik", "haproxy", "minio", "etcd")),
    *(_Product((), roles) for roles in (_DATABASE, _CACHE, _BROKER, ("frontend", "front"), ("worker", "workers"))),
)
DESCRIPTIONS: Final = frozenset(word for one in _PRODUCTS for word in (*one.names, *one.roles))
"""Words that mean a service, even if there is none that fits."""
_TOOLS: Final = frozenset({"exporter", "admin", "backup", "dump", "migrate", "init", "ui", "express", "commander"})
_URL: Final = re.compile(r"(?:jdbc:)?([a-z]+)(?:\+\w+)?://(?:[^@/]*@)?([\w-]+)(?:[:/?]|$)")
_HOST_KEY: Final = re.compile(r"(?:^|_)([a-z]+?)_?host(?:name)?$")


def described_services(
    specs: Mapping[ServiceId, ServiceSpec], views: Sequence[ServiceView]
) -> dict[str, list[ServiceId]]:
    """Return the services that each term describes."""
    called = defaultdict[tuple[str, str], set[str]](set)
    for spec in specs.values():  # a locally built image has no telling name, but its clients say what it is
        for key, value in spec.env.items():
            if url := _URL.match(value):
                called[spec.project, url[2]].add(url[1])
            elif host := _HOST_KEY.search(key.lower()):
                called[spec.project, value.partition(":")[0]].add(host[1])
    image_volumes = {one.id: one.image_volumes for one in views}
    found = defaultdict[str, list[ServiceId]](list)
    for spec in [one for one in specs.values() if not is_run(one)]:
        hints = {word for name in (spec.name, *spec.aliases) for word in sorted(called[spec.project, name])}
        for term in dict.fromkeys([*spec.aliases, *_product_terms(spec, hints, image_volumes.get(spec.id, ()))]):
            found[term.casefold()].append(spec.id)
    return dict(found)


def _product_terms(spec: ServiceSpec, hints: set[str], image_volumes: Sequence[str]) -> list[str]:
    programs = [] if spec.postgres is None else ["postgres"]
    if isinstance(spec.source, ContainerImage):
        image = spec.source.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
        programs += [image, *(one.rpartition("/")[2] for one in (spec.source.command or ())[:1])]
    words = set(re.findall("[a-z]+", " ".join([spec.name, *programs])))
    ports, paths = {one.port for one in spec.ports}, [*image_volumes, *(one.target for one in spec.mounts)]
    if spec.is_job or spec.schedule is not None:
        return []  # `pg_dump` in the Postgres image is not the database
    if words & _TOOLS and spec.postgres is None:
        words, paths = set(), []
    words -= set(re.findall("[a-z]+", spec.name)[:-1]) & {*_CACHE, *_BROKER}  # `queue-worker`, `cache-warmer`
    return [
        term
        for one in _PRODUCTS
        if one.port in ports
        or (words | hints).intersection(one.names or one.roles)
        or (one.data_path and any(f"{path}/".startswith(f"{one.data_path}/") for path in paths))
        for term in (*one.names, *one.roles)
    ]
