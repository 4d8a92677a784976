"""The words by which people describe a service without naming it, such as "postgres" or "the database". No I/O."""

from typing import Final

from orca.model.spec import ContainerImage, ServiceSpec

_PRODUCTS: Final = (
    (5432, ("postgres", "postgresql", "pg", "psql"), ("database", "db")),
    (3306, ("mysql", "mariadb", "mysqld"), ("database", "db")),
    (27017, ("mongo", "mongodb", "mongod"), ("database", "db")),
    (6379, ("redis", "valkey", "redis-server"), ("cache",)),
    (11211, ("memcached",), ("cache",)),
    (5672, ("rabbitmq", "rabbit"), ("broker",)),
    (None, ("nginx",), ()),
)
"""The default port, the names and the role of well-known servers."""
_ROLES: Final = {"db": "database", "database": "db", "front": "frontend", "frontend": "front"}


def terms_of(spec: ServiceSpec) -> list[str]:
    """Return the terms for a service, from its name, image, command, ports, aliases and domains."""
    programs = [str(spec.name)]
    if isinstance(spec.source, ContainerImage):
        image = spec.source.image.partition("@")[0].rpartition("/")[2].partition(":")[0]
        programs += [image, *(one.rpartition("/")[2] for one in (spec.source.command or ())[:1])]
    ports = {one.port for one in spec.ports}
    found = [*spec.aliases, *(one.domain for one in spec.routes if one.domain)]
    found += [_ROLES[spec.name]] if spec.name in _ROLES else []
    for port, names, roles in _PRODUCTS:
        if port in ports or any(one in names for one in programs):
            found += [*names, *roles]
    return [one.casefold() for one in dict.fromkeys(found)]
