"""Catalog of well-known images: port, memory, data paths and health check. No I/O.

The values come from each image's documentation. Tags pin a major version where possible. `env` holds only the variables
required for a correct start; secret values are referenced, never generated.
"""

from collections.abc import Mapping
from typing import Final

import msgspec


class Link(msgspec.Struct, frozen=True, kw_only=True):
    """Dependency on a database service. HOST in `env` stands for that service's name; `database` is created there."""

    to: tuple[str, ...]
    database: str
    env: Mapping[str, str]


class KnownImage(msgspec.Struct, frozen=True, kw_only=True):
    """Catalog entry.

    `keeps`: paths that must outlive a replica. `is_alone`: two replicas would corrupt these files. `is_cache`: no
    volume unless requested. `health`: an HTTP path or a command. `is_ready_by_port`: check only the port instead.
    `database_env`: the variable that creates a database on first start. `also`: alternative names.
    """

    image: str
    port: int | None = None
    memory: str = "128Mi"
    keeps: tuple[str, ...] = ()
    is_alone: bool = False
    is_cache: bool = False
    health: str | tuple[str, ...] = ""
    is_ready_by_port: bool = False
    env: Mapping[str, str] = {}
    command: tuple[str, ...] = ()
    link: Link | None = None
    also: tuple[str, ...] = ()
    note: str = ""
    database_env: str = ""


_OPEN: Final = "no password is set; only services in the same project can reach it"
_PIN: Final = "pin a tested version instead of latest"
CATALOG: Final[Mapping[str, KnownImage]] = {
    "redis": KnownImage(
        image="redis:7",
        port=6379,
        memory="256Mi",
        keeps=("/data",),
        is_alone=True,
        is_cache=True,
        health=("redis-cli", "ping"),
        note=_OPEN,
        also=("cache",),
    ),
    "valkey": KnownImage(
        image="valkey/valkey:8",
        port=6379,
        memory="256Mi",
        keeps=("/data",),
        is_alone=True,
        is_cache=True,
        health=("valkey-cli", "ping"),
        note=_OPEN,
    ),
    "memcached": KnownImage(image="memcached:1", port=11211, memory="128Mi", note=_OPEN, also=("memcache",)),
    "postgres": KnownImage(
        image="postgres:17",
        port=5432,
        memory="512Mi",
        keeps=("/var/lib/postgresql/data",),
        is_alone=True,
        database_env="POSTGRES_DB",
        health=("pg_isready", "-h", "127.0.0.1", "-U", "postgres"),
        env={"POSTGRES_PASSWORD": "${secrets.NAME_password}"},
        also=("postgresql", "psql", "pg", "database", "db", "sql"),
    ),
    "mysql": KnownImage(
        image="mysql:8.4",
        port=3306,
        memory="1Gi",
        keeps=("/var/lib/mysql",),
        is_alone=True,
        database_env="MYSQL_DATABASE",
        health=("mysqladmin", "ping", "-h", "127.0.0.1"),
        env={"MYSQL_ROOT_PASSWORD": "${secrets.NAME_password}"},
    ),
    "mariadb": KnownImage(
        image="mariadb:11",
        port=3306,
        memory="512Mi",
        keeps=("/var/lib/mysql",),
        is_alone=True,
        database_env="MARIADB_DATABASE",
        health=("healthcheck.sh", "--connect", "--innodb_initialized"),
        env={"MARIADB_ROOT_PASSWORD": "${secrets.NAME_password}"},
        also=("maria",),
    ),
    "mongo": KnownImage(
        image="mongo:7",
        port=27017,
        memory="1Gi",
        keeps=("/data/db",),
        is_alone=True,
        is_ready_by_port=True,  # a command in the container would reach the server that only creates the first user
        env={
            "MONGO_INITDB_ROOT_USERNAME": "root",
            "MONGO_INITDB_ROOT_PASSWORD": "${secrets.NAME_password}",
        },
        also=("mongodb",),
    ),
    "clickhouse": KnownImage(
        image="clickhouse/clickhouse-server:24.8",
        port=8123,
        memory="2Gi",
        keeps=("/var/lib/clickhouse",),
        is_alone=True,
        health="/ping",
        env={"CLICKHOUSE_PASSWORD": "${secrets.NAME_password}"},
    ),
    "influxdb": KnownImage(
        image="influxdb:2", port=8086, memory="512Mi", keeps=("/var/lib/influxdb2",), is_alone=True, health="/health"
    ),
    "meilisearch": KnownImage(
        image="getmeili/meilisearch:v1.10",
        port=7700,
        memory="512Mi",
        keeps=("/meili_data",),
        is_alone=True,
        health="/health",
        env={"MEILI_ENV": "production", "MEILI_MASTER_KEY": "${secrets.NAME_key}"},
        also=("meili",),
    ),
    "rabbitmq": KnownImage(
        image="rabbitmq:4-management",
        port=5672,
        memory="512Mi",
        keeps=("/var/lib/rabbitmq",),
        is_alone=True,
        is_ready_by_port=True,  # an early command would create the Erlang cookie, which the server then cannot read
        env={"RABBITMQ_DEFAULT_USER": "orca", "RABBITMQ_DEFAULT_PASS": "${secrets.NAME_password}"},
        also=("rabbit",),
    ),
    "nats": KnownImage(image="nats:2", port=4222, memory="64Mi", note=_OPEN),
    "mosquitto": KnownImage(
        image="eclipse-mosquitto:2",
        port=1883,
        memory="64Mi",
        keeps=("/mosquitto/data",),
        is_alone=True,
        command=("mosquitto", "-c", "/mosquitto-no-auth.conf"),
        note=_OPEN,
        also=("mqtt",),
    ),
    "nginx": KnownImage(
        image="nginx:alpine",
        port=80,
        memory="64Mi",
        keeps=("/usr/share/nginx/html",),
        is_cache=True,
        health="/",
        also=("website", "webserver"),
    ),
    "httpd": KnownImage(
        image="httpd:2.4",
        port=80,
        memory="64Mi",
        keeps=("/usr/local/apache2/htdocs",),
        is_cache=True,
        health="/",
        also=("apache",),
    ),
    "caddy": KnownImage(
        image="caddy:2", port=80, memory="64Mi", keeps=("/usr/share/caddy",), is_cache=True, health="/"
    ),
    "whoami": KnownImage(image="traefik/whoami:v1.10", port=80, memory="32Mi", health="/health"),
    "registry": KnownImage(
        image="registry:2", port=5000, memory="128Mi", keeps=("/var/lib/registry",), is_alone=True, health="/v2/"
    ),
    "grafana": KnownImage(
        image="grafana/grafana:latest",
        port=3000,
        memory="256Mi",
        keeps=("/var/lib/grafana",),
        is_alone=True,
        health="/api/health",
        env={"GF_SECURITY_ADMIN_PASSWORD": "${secrets.NAME_password}"},
        note=_PIN,
    ),
    "prometheus": KnownImage(
        image="prom/prometheus:latest",
        port=9090,
        memory="512Mi",
        keeps=("/prometheus",),
        is_alone=True,
        health="/-/healthy",
        note=_PIN,
    ),
    "minio": KnownImage(
        image="minio/minio:latest",
        port=9000,
        memory="512Mi",
        keeps=("/data",),
        is_alone=True,
        health="/minio/health/live",
        command=("server", "/data"),
        env={"MINIO_ROOT_USER": "orca", "MINIO_ROOT_PASSWORD": "${secrets.NAME_password}"},
        note=_PIN,
        also=("s3",),
    ),
    "wordpress": KnownImage(
        image="wordpress:6",
        port=80,
        memory="256Mi",
        keeps=("/var/www/html",),
        is_alone=True,
        link=Link(
            to=("mariadb", "mysql"),
            database="wordpress",
            env={
                "WORDPRESS_DB_HOST": "HOST",
                "WORDPRESS_DB_NAME": "wordpress",
                "WORDPRESS_DB_USER": "root",
                "WORDPRESS_DB_PASSWORD": "${secrets.HOST_password}",
            },
        ),
        also=("blog",),
    ),
    "nextcloud": KnownImage(
        image="nextcloud:30",
        port=80,
        memory="512Mi",
        keeps=("/var/www/html",),
        is_alone=True,
        health="/status.php",
        link=Link(
            to=("postgres",),
            database="nextcloud",
            env={
                "POSTGRES_HOST": "HOST",
                "POSTGRES_DB": "nextcloud",
                "POSTGRES_USER": "postgres",
                "POSTGRES_PASSWORD": "${secrets.HOST_password}",
            },
        ),
    ),
    "gitea": KnownImage(
        image="gitea/gitea:1", port=3000, memory="256Mi", keeps=("/data",), is_alone=True, health="/api/healthz"
    ),
    "adminer": KnownImage(image="adminer:4", port=8080, memory="64Mi", health="/"),
    "uptime-kuma": KnownImage(
        image="louislam/uptime-kuma:1", port=3001, memory="256Mi", keeps=("/app/data",), is_alone=True, also=("kuma",)
    ),
    "vaultwarden": KnownImage(
        image="vaultwarden/server:latest",
        port=80,
        memory="128Mi",
        keeps=("/data",),
        is_alone=True,
        health="/alive",
        note=_PIN,
        also=("bitwarden",),
    ),
    "n8n": KnownImage(
        image="n8nio/n8n:latest",
        port=5678,
        memory="512Mi",
        keeps=("/home/node/.n8n",),
        is_alone=True,
        health="/healthz",
        note=_PIN,
    ),
    "busybox": KnownImage(image="busybox:stable", memory="16Mi"),
    "alpine": KnownImage(image="alpine:3", memory="16Mi"),
    "python": KnownImage(image="python:3-slim", memory="128Mi"),
    "node": KnownImage(image="node:26-slim", memory="128Mi", also=("nodejs",)),
}
"""Images by name, which also becomes the service name."""
NAMES: Final[Mapping[str, str]] = {word: name for name, one in CATALOG.items() for word in (name, *one.also)}
"""Catalog key for every name and alternative name."""
