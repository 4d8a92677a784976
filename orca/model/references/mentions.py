"""Find the services that a spec, a configuration file or a log line refers to. No I/O."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from orca.model.ids import ServiceId
from orca.model.spec.connectivity import aliases_in, network_of
from orca.model.spec.service import ContainerImage, ServiceSpec

DEPENDENCIES_MAX: Final = 6
FILE_HOSTS_MAX: Final = 100
ZONE_SUFFIX: Final = ".orca.internal"
_HOST: Final = r"(?P<host>[a-z0-9](?:[\w.-]{0,100}\w)?)"
_PORT: Final = r"(?P<port>\d{2,5})(?![\w:.]\w)"
_CREDENTIALS: Final = re.compile(r"://[^/\s@]{1,200}@")
_CLIENT: Final = re.compile(r"client: \S+|, host: \S+|\b\d\d:\d\d:\d\d\b")
"""Addresses of callers, and times, which look like addresses."""
_ADDRESSES: Final = tuple(
    re.compile(one, re.IGNORECASE)
    for one in (
        rf"://{_HOST}(?::{_PORT})?",
        rf"(?:host name|server at|in upstream|on host|bad address|server on|to resolve|host=) ?[\"']{_HOST}",
        rf"(?<![\w./-]){_HOST}:{_PORT}",
        rf"(?:\bhost=|\s-h ?|--host[= ]|enotfound |eai_again |lookup |resolve host: |\bserver ){_HOST}(?![\w(])",
        rf"(?<![\w./-]){_HOST} could not be resolved",
    )
)
_NAMED_PORT: Final = re.compile(rf"\bport[= ]{_PORT}", re.IGNORECASE)
_HOST_VARIABLE: Final = re.compile("host|addr|server|upstream|backend|endpoint|broker", re.IGNORECASE)
_FULL_NAME: Final = re.compile(rf"(?<![\w.-]){_HOST}{re.escape(ZONE_SUFFIX)}(?![\w-]|\.\w)", re.IGNORECASE)
_CIPHERTEXT: Final = re.compile(r"\x00[^\x00]*\x00")
"""A stored spec has one in the place of each credential."""
_CLIENT_LIBRARIES: Final = (
    (re.compile(r"psycopg|asyncpg|\bPG::|postgres", re.IGNORECASE), 5432, "postgres"),
    (re.compile(r"redis", re.IGNORECASE), 6379, "redis"),
    (re.compile(r"mysql|mariadb", re.IGNORECASE), 3306, "mysql"),
    (re.compile(r"mongo", re.IGNORECASE), 27017, "mongo"),
    (re.compile(r"\betcd", re.IGNORECASE), 2379, "etcd"),
)


class Address(msgspec.Struct, frozen=True, kw_only=True):
    """A host and port that a text mentions."""

    host: str
    port: int | None = None

    @property
    def is_loopback(self) -> bool:
        """Whether it means the container itself."""
        return self.host == "localhost" or self.host.startswith("127.")

    @property
    def is_numeric(self) -> bool:
        """Whether the host is an IPv4 address."""
        return self.host.replace(".", "").isdecimal()


def addresses_in(text: str) -> list[Address]:
    """Return the addresses in `text`, those in the least ambiguous notation first."""
    plain = _CLIENT.sub("", _CREDENTIALS.sub("://", text))
    named_port = _NAMED_PORT.search(plain)
    found = []
    for pattern in _ADDRESSES:
        for match in pattern.finditer(plain):
            port = match.groupdict().get("port") or (named_port and named_port["port"])
            if not match["host"].isdecimal() and match["host"].lower() not in {"at", "on", "closed"}:
                found.append(Address(host=match["host"].lower(), port=int(port) if port else None))
    return found


def hosts_in(files: Iterable[str]) -> tuple[str, ...]:
    """Return the hosts that configuration files name."""
    return tuple(dict.fromkeys(one.host for text in files for one in addresses_in(text)))[:FILE_HOSTS_MAX]


def named_hosts(spec: ServiceSpec) -> list[str]:
    """Return the hosts that a service's environment, command and links name, in lower case."""
    hosts = list(network_of(spec).links)
    for key, value in spec.env.items():
        if _HOST_VARIABLE.search(key):
            hosts += [item.strip().removesuffix(".") for item in value.split(",")]

    texts = list(spec.env.values())
    if isinstance(spec.source, ContainerImage):
        texts.append(" ".join((*(spec.source.entrypoint or ()), *(spec.source.command or ()))))
    for text in texts:
        readable = _CIPHERTEXT.sub("", text)
        hosts += [address.host for address in addresses_in(readable)]
        hosts += [found[0] for found in _FULL_NAME.finditer(readable)]
    return list(dict.fromkeys(host.lower() for host in hosts))


def service_named(host: str, specs: Iterable[ServiceSpec]) -> ServiceSpec | None:
    """Return the service that `host` resolves to."""
    name, *scope = host.removesuffix(ZONE_SUFFIX).split(".") if host.endswith(ZONE_SUFFIX) else (host,)
    named = (
        one
        for one in specs
        if name in (one.name, *one.aliases) or any(name in aliases_in(one, it) for it in one.networks)
    )
    return min(named, key=lambda one: one.project not in scope, default=None)


def serves(spec: ServiceSpec, port: int | None) -> bool:
    """Return whether `spec` declares `port`."""
    return any(one.port == port for one in spec.ports)


def is_server_of(line: str, spec: ServiceSpec) -> bool:
    """Return whether `line` comes from a client library for the database that `spec` runs."""
    source = spec.source
    words = " ".join((spec.name, source.image, *(source.command or ()))) if isinstance(source, ContainerImage) else ""
    return any(
        library.search(line) and (serves(spec, port) or product in words)
        for library, port, product in _CLIENT_LIBRARIES
    )


def dependencies_of(
    spec: ServiceSpec, siblings: Sequence[ServiceSpec], file_hosts: Sequence[str], errors: Sequence[str]
) -> tuple[ServiceId, ...]:
    """Return the `siblings` that the service's error lines, `depends_on`, environment, command or files name."""
    logged = [one for line in errors for one in addresses_in(line)]
    hosts = [
        *(one.host for one in logged),
        *(one.service for one in spec.depends_on),
        *named_hosts(spec),
        *file_hosts,
    ]
    others = [one for one in siblings if one.id != spec.id]
    found = [named.id for host in dict.fromkeys(hosts) if (named := service_named(host, others)) is not None]
    # A proxy logs the address that a name resolved to, which leaves only the port to go by.
    for address in logged:
        by_port = [one.id for one in others if serves(one, address.port)]
        if (address.is_numeric or address.is_loopback) and len(by_port) == 1:
            found += by_port
    # With its address in a secret, a database shows only in the errors of its client library.
    for line in errors if not logged else ():
        servers = [one.id for one in others if is_server_of(line, one)]
        found += servers if len(servers) == 1 else []
    return tuple(dict.fromkeys(found))[:DEPENDENCIES_MAX]
