"""Serve the clients of earlier releases, which reject a whole response for an unknown spec field or enum value.

What a later release added is hidden from them, and restored when they write a spec back. Every other client gets the
same, complete response. `tests/recorded/test_older_clients.py` checks what is hidden against each released client.
"""

import enum
from typing import Any, Final, TypeVar, cast

import msgspec
from msgspec.structs import replace

from orca.errors import ConflictError
from orca.http import Request
from orca.model.alert import AlertRule, CauseKind, EvidenceKind, RulesReply
from orca.model.compatibility.fields import fields_of
from orca.model.core_api_view import EventsReply
from orca.model.event import EventKind
from orca.model.job_derivation import job_of
from orca.model.open_enum import OpenEnum, is_known
from orca.model.options_for_older_nodes import for_released_client
from orca.model.remedy import RemediesReply, RemedyAction
from orca.model.spec import (
    DependencySpec,
    FileSpec,
    MountSpec,
    ServiceSpec,
)
from orca.release import Release, release_of
from orca.version import VERSION

T = TypeVar("T")

FIRST_BUILD: Final[Release] = (0, 0)
"""The first of the two builds that were released as 0.1.0."""
OPEN_ENUMS_SINCE: Final[Release] = (0, 3)

ADDED_VALUES: Final[dict[Release, dict[type[enum.Enum], str]]] = {
    (0, 1): {
        AlertRule: "node-cloned volume-lost standby-stale relay-full",
        EventKind: "node.cloned volume.lost volume.recovered volume.moved volume.move_failed volume.set_aside "
        "standby.stale standby.current relay.full",
    },
    (0, 2): {
        AlertRule: "address-failed run-overdue run-timed-out service-blocked tunnel-down",
        CauseKind: "engine-down network-blocked node-down",
    },
    (0, 3): {
        AlertRule: "ca-expires firewall-broken no-subnet node-undialable restore-stalled "
        "database-degraded database-down database-unmonitored failover-degraded failover-down",
        EventKind: "database.failed_over database.switched_over database.down database.up database.degraded "
        "database.protected database.unmonitored database.monitored failover.took_over failover.switched_over "
        "failover.down failover.up failover.degraded failover.protected "
        "restore.finished restore.failed restore.stalled restore.resumed",
    },
    (0, 4): {
        AlertRule: "failover-slow",
        CauseKind: "replication",
        EventKind: "failover.slow failover.caught_up",
        RemedyAction: "start",
    },
    (0, 5): {
        AlertRule: "changes-discarded single-copy requests-rejected server-exited update-failed work-stalled",
        EventKind: "allocation.warned group.discarded update.ended update.failed update.recovered",
    },
}
SUBSTITUTES: Final[dict[type[enum.Enum], enum.Enum]] = {
    AlertRule: AlertRule.OWN,
    CauseKind: CauseKind.OTHER,
    EvidenceKind: EvidenceKind.RUNTIME,
}
"""What a client gets for a value that it lacks. An event or a remedy of such a kind is omitted instead."""

_IDENTITIES: Final[dict[type, tuple[str, ...]]] = {
    MountSpec: ("target", "kind", "source"),
    FileSpec: ("target",),
    DependencySpec: ("service",),
}
"""The fields by which a changed item of a list is recognized."""
_HEADERS_OF_0_1: Final = frozenset({"host", "authorization", "content-type", "content-length"})
_CURRENT: Final = release_of(VERSION) or OPEN_ENUMS_SINCE


def older_release(request: Request) -> Release | None:
    """Return the release of the Orca client that sent `request`; None for a current one, or any other program."""
    if (agent := request.header("user-agent")) is not None:
        release = release_of(agent.removeprefix("orca/")) if agent.startswith("orca/") else None
        return release if release is not None and release < _CURRENT else None
    # Release 0.1.0 does not always name itself. It is recognized by its exact headers, which it writes in lower case.
    if not request.has_lowercase_headers or request.header("host") is None:
        return None
    match [header for header in request.headers if header[0] not in _HEADERS_OF_0_1]:
        case [] | [("accept", "text/event-stream")]:
            return FIRST_BUILD
        case [("connection", "close")]:  # blocking reads, with which only the CLI of the second build reads specs
            return (0, 1)
    return None


def hidden_fields(release: Release, kind: type[msgspec.Struct]) -> list[str]:
    """Return the fields of `kind` that the client of `release` rejects."""
    # Each release has added one schema: 0.1 has schema 2, and so on.
    return [field.name for field in fields_of(kind) if release < (0, field.since.schema - 1)]


def can_decode(release: Release | None, member: enum.Enum) -> bool:
    """Return whether the client of `release` accepts `member`."""
    if release is None or (isinstance(member, OpenEnum) and release >= OPEN_ENUMS_SINCE):
        return True
    if isinstance(member, OpenEnum) and not is_known(member):
        return False  # it comes from a newer node
    newer = (added.get(type(member), "") for since, added in ADDED_VALUES.items() if release < since)
    return not any(member.value in values.split() for values in newer)


def for_client(request: Request, reply: T) -> T:
    """Return `reply` in the form for the sender of `request`."""
    release = older_release(request)
    return reply if release is None else cast("T", _reduced(release, reply))


def _reduced(release: Release, value: Any) -> Any:
    """Return `value` without what is hidden. Unchanged parts stay the same objects, so that defaults are omitted."""
    if isinstance(value, enum.Enum):
        return value if can_decode(release, value) else SUBSTITUTES[type(value)]
    if isinstance(value, msgspec.Struct):
        return _reduced_struct(release, value)
    if isinstance(value, dict) and value:
        return {key: _reduced(release, item) for key, item in value.items()}
    if isinstance(value, tuple):
        items = tuple(_reduced(release, item) for item in value)
        return value if all(new is old for new, old in zip(items, value, strict=True)) else items
    return value


def _reduced_struct(release: Release, value: msgspec.Struct) -> msgspec.Struct:
    match value:
        case EventsReply():
            events, standing = (
                tuple(event for event in listed if can_decode(release, event.kind))
                for listed in (value.events, value.standing)
            )
            return replace(value, events=events, standing=standing)
        case RemediesReply():
            known = tuple(remedy for remedy in value.remedies if can_decode(release, remedy.action))
            value = replace(value, remedies=known)
        case RulesReply():
            value = replace(value, rules=tuple(view for view in value.rules if can_decode(release, view.rule)))
        case ServiceSpec() if release == FIRST_BUILD:
            value = for_released_client(value)  # turns a health check into the probes that stood for it
    changes: dict[str, Any] = {}
    hidden = hidden_fields(release, type(value))
    for field in fields_of(type(value)):
        content = getattr(value, field.name)
        shown = field.default if field.name in hidden else _reduced(release, content)
        if shown is not content:
            changes[field.name] = shown
    return replace(value, **changes) if changes else value


def hides_settings(release: Release, spec: ServiceSpec) -> bool:
    """Return whether `spec` has settings that the client of `release` cannot see."""
    return bool(_reduced(release, spec) != spec)


def with_hidden_settings(release: Release, stored: ServiceSpec, written: ServiceSpec) -> ServiceSpec:
    """Add what its client could not see of `stored` to `written`, a new spec of that service or a run of it.

    Raises ConflictError if it is unclear where a hidden setting belongs.
    """
    shown = _reduced(release, stored)
    if written.name != stored.name:
        stored, shown = (job_of(spec, written.name, {}) for spec in (stored, shown))
    try:
        return cast("ServiceSpec", _merged(stored, shown, written))
    except ValueError as error:
        raise ConflictError(
            f"{written.id} has settings that this older client cannot see, and the change would drop them: {error}",
            hint="upgrade the client; any other program should send a User-Agent header",
        ) from error


def _merged(stored: Any, shown: Any, written: Any) -> Any:
    """Apply the change from `shown` to `written` to `stored`. Raises ValueError."""
    if stored == shown:
        return written
    if written == shown:
        return stored
    if isinstance(written, msgspec.Struct) and type(stored) is type(shown) is type(written):
        merged = {
            name: _merged(getattr(stored, name), getattr(shown, name), getattr(written, name))
            for name in written.__struct_fields__
        }
        return replace(written, **merged)
    if isinstance(written, tuple) and shown and isinstance(shown[0], msgspec.Struct):
        return _merged_items(stored, shown, written)
    return written


def _merged_items(stored: tuple[Any, ...], shown: tuple[Any, ...], written: tuple[Any, ...]) -> tuple[Any, ...]:
    before = {_identity(seen): (whole, seen) for whole, seen in zip(stored, shown, strict=True)}
    after = set(map(_identity, written))
    for identity, (whole, seen) in before.items():
        if whole != seen and identity not in after and after - before.keys():
            raise ValueError(f"it replaces {identity}")
    return tuple(_merged(*before[_identity(item)], item) if _identity(item) in before else item for item in written)


def _identity(item: msgspec.Struct) -> str:
    names = _IDENTITIES.get(type(item), item.__struct_fields__)
    return msgspec.json.encode({name: getattr(item, name) for name in names}).decode()
