"""Builders of `[[service]]` tables, and their conversion to a service file."""

import json
from typing import Any

from simulations.bench.system.incidents.images import REPOSITORY
from tests.support.hosts.registry import PGDATA

Service = dict[str, Any]
REGISTRY = "<registry>"
"""Placeholder for the address of an empty registry on the loopback interface."""
PASSWORD = "tr0mbone-41"
DATABASE_URL = f"postgresql://postgres:{PASSWORD}@db:5432/postgres"


def service(name, image, **keys):
    """A service that runs one of the benchmark's images. `public=True` gives it a domain."""
    return {"name": name, "image": f"{REPOSITORY}/{image}", "pull": "never", "stop_timeout": "2s", **keys}


def probe(**keys):
    return {"interval": "2s", "timeout": "5s", **keys}


def web_app(name, image, **keys):
    return service(name, image, **{"port": 8000, "health": probe(http="/healthz"), "public": True, **keys})


def postgres(schema, name="db", **keys):
    files = {"/docker-entrypoint-initdb.d/schema.sql": {"text": schema}}
    defaults = {"port": 5432, "env": {"POSTGRES_PASSWORD": PASSWORD}, "volumes": [f"{name}-data:{PGDATA}"]}
    return service(name, "postgres:15", **{**defaults, "files": files, **keys})


def redis(name, *options, **keys):
    command = ["redis-server", "--protected-mode", "no", *options]
    return service(name, "redis:7", **{"port": 6379, "command": command, **keys})


def nginx(name, server, **keys):
    """nginx with `server` as the body of its only server block."""
    files = {"/etc/nginx/conf.d/default.conf": {"text": f"server {{\n{server}\n}}\n"}}
    return service(name, "nginx:1.22", **{"port": 80, "public": True, "files": files, **keys})


def domain(project, name):
    return f"{name}.{project}.localhost"


def service_file(project, table, *, registry="", deadline=""):
    """Return the TOML that deploys one service. `deadline` overrides the default rollout deadline."""
    keys = dict(table)
    if keys.pop("public", False):
        keys["domain"] = domain(project, keys["name"])
    if deadline:
        keys["deploy"] = {"deadline": deadline, **keys.get("deploy", {})}
    keys["image"] = keys["image"].replace(REGISTRY, registry)
    lines = [f"project = {_toml(project)}", "[[service]]", *(f"{key} = {_toml(value)}" for key, value in keys.items())]
    return "\n".join(lines) + "\n"


def _toml(value):
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{json.dumps(key)} = {_toml(inner)}" for key, inner in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return json.dumps(value)


def psql(statements):
    return f'psql -U postgres -v ON_ERROR_STOP=1 -c "{statements}"'
