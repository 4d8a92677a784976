"""Decide whether a log line concerns a service, its server or another client. No I/O.

A server logs the mistakes of all its clients. Such a line points to a service only if something connects the two.
"""

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.log_analysis import ERROR_WEIGHT, Line, is_exception
from node.alerts.diagnosis.observations import SLOW_RULES, Observation
from node.alerts.diagnosis.server_limits import server_limit
from orca.model.alerts.views import CauseKind
from orca.model.references.mentions import addresses_in, dependencies_of, is_server_of, serves, service_named
from orca.model.spec.service import ContainerImage, ServiceSpec

_K = CauseKind
OF_CLIENT: Final = frozenset({_K.AUTHENTICATION, _K.SCHEMA_MISMATCH, _K.CONNECTION_LIMIT, _K.INVALID_CONFIG})
"""Faults of a client that a running database logs."""
SERVER_ERROR: Final = re.compile(
    r"(?i)\b(?:error|status|returned|answered|code|http)\W{1,3}5\d\d\b|\b5\d\d (?:server error|bad gateway)"
)
_OF_CALLS: Final = frozenset(
    {_K.DEPENDENCY_UNREACHABLE, _K.UNKNOWN_HOST, _K.TIMEOUT, _K.CERTIFICATE, _K.AUTHENTICATION, _K.CONNECTION_LIMIT}
)
_QUOTED: Final = re.compile(r"""["']([\w-]+)["']""")
_WORD: Final = re.compile(r"[\w-]+")


def outside_error(seen: Observation, specs: Sequence[ServiceSpec]) -> str:
    """Return the best line, or one just before it, if it reports a failed call to a server outside the cluster."""
    # What a program complained of at its start is no reason for its crash, unless it called that an error.
    lead_up = [line for line in seen.lines if line.is_lead_up and (line.weight >= ERROR_WEIGHT or not seen.has_exited)]
    for line in (*seen.lines[:1], *lead_up):
        has_failed = any(match.is_strong and match.cause.kind in _OF_CALLS for match in line.matches)
        addresses = addresses_in(line.text)
        if not addresses or line.is_background or not (has_failed or SERVER_ERROR.search(line.text)):
            continue

        address = addresses[0]
        if address.is_numeric:
            # A proxy logs the address that a service's name resolved to.
            is_inside = address.is_loopback or any(_may_serve(spec, address.port, seen) for spec in specs)
        else:
            is_inside = "." not in address.host or address.host.endswith(".orca.internal")
        if not is_inside and service_named(address.host, specs) is None:
            return line.text
    return ""


def is_from_server(line: str, server: ServiceSpec) -> bool:
    """Return whether a client's `line` reports what `server` responded."""
    addresses = addresses_in(line)
    is_named = any(service_named(address.host, [server]) for address in addresses)
    is_at_port = any(address.is_numeric and serves(server, address.port) for address in addresses)
    return is_named or is_at_port or is_server_of(line, server)


def _may_serve(spec: ServiceSpec, port: int | None, client: Observation) -> bool:
    return serves(spec, port) or (not spec.ports and spec.id in client.dependencies)


def as_seen_by(client: Observation, server: Observation, specs: Sequence[ServiceSpec]) -> Observation:
    """Return `server` without the lines about mistakes of other clients than `client`, which may be itself.

    A rejected request is not slow, so a slow client needs a name in the line to be taken for its author.
    """
    may_be_client = client is server and bool(server.dependencies)  # and so log its own rejected requests
    if server.has_exited or may_be_client or not any(map(_is_mistake_of_client, server.lines)):
        return server
    others = _other_clients(server, client, specs)
    fit_min = int(client is not server and client.rule in SLOW_RULES)
    lines = (
        one
        for one in server.lines
        if not _is_mistake_of_client(one) or _fit(one.text, client.spec) >= max(fit_min, _best_fit(one.text, others))
    )
    return replace(server, lines=tuple(lines))


def _is_mistake_of_client(line: Line) -> bool:
    is_of_client = any(one.cause.kind in OF_CLIENT for one in line.matches[:1])
    return is_of_client and not is_exception(line.text) and server_limit(line.text) is None


def _other_clients(server: Observation, client: Observation, specs: Sequence[ServiceSpec]) -> list[ServiceSpec]:
    return [one for one in specs if one.id != client.spec.id and dependencies_of(one, (server.spec,), (), ())]


def _best_fit(line: str, specs: Sequence[ServiceSpec]) -> int:
    return max((_fit(line, one) for one in specs), default=0)


def _fit(line: str, spec: ServiceSpec) -> int:
    """Count the names in `line`, such as a user or a database, that the service's name or settings contain."""
    source = spec.source
    command = (*(source.entrypoint or ()), *(source.command or ())) if isinstance(source, ContainerImage) else ()
    words = _WORD.findall(" ".join((spec.name, *spec.env.values(), *command)))
    return len(set(_QUOTED.findall(line)).intersection(words))
