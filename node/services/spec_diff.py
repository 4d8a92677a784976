"""Field-by-field differences between two specs, for display."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

import msgspec

from consensus.state.queries.secrets.pins import Pins
from consensus.state.records.services import SecretPin
from node.core.network.listen_addresses import join_host_port
from node.core.secrets.credential_masking import CHANGED_MASK, MASK, KnownValues, masked
from orca.model.deploys.requests import FieldChange
from orca.model.ids import StateRevision
from orca.model.spec.service import PortSpec, ServiceSpec, canonical

_NAMED_BY = {
    "ports": "port",
    "mounts": "target",
    "files": "target",
    "depends_on": "service",
    "source.ulimits": "name",
}


def field_changes(before: ServiceSpec | None, after: ServiceSpec | None) -> tuple[FieldChange, ...]:
    """Return the fields that differ, by dotted key. Values are JSON, or empty if absent.

    Lists of named items are compared by name (`ports.80.host_port`), so that an insertion does not show every later
    item as changed. Credentials are masked.
    """
    old = {} if before is None else _flatten(before)
    new = {} if after is None else _flatten(after)
    keys = sorted(key for key in {*old, *new} if old.get(key) != new.get(key))
    if before is not None and (shown := masked(before)) is not before:
        old = _flatten(shown)
    if after is not None and (shown := masked(after)) is not after:
        new = _flatten(shown)
    return tuple(_change(key, old.get(key, ""), new.get(key, "")) for key in keys)


def mask_changes(changes: Iterable[FieldChange], before: KnownValues, after: KnownValues) -> tuple[FieldChange, ...]:
    """Also mask the credentials that are known from outside the two specs."""

    def mask(known: KnownValues, value: str) -> str:
        return known.mask_text(value) if '"' in value else value  # a number stays valid JSON

    return tuple(_change(change.key, mask(before, change.before), mask(after, change.after)) for change in changes)


def _change(key: str, before: str, after: str) -> FieldChange:
    return FieldChange(key=key, before=before, after=after.replace(MASK, CHANGED_MASK) if before == after else after)


def secret_changes(before: Pins, after: Pins, unstored: StateRevision | None = None) -> tuple[FieldChange, ...]:
    """Return the secrets whose version differs. `unstored` is the version that a plan gives to new values."""

    def text(pin: SecretPin) -> str:
        return '"new value"' if pin.version == unstored else f'"version {pin.version}"'

    return tuple(
        FieldChange(key=f"secrets.{name}", before=text(before[name]), after=text(after[name]))
        for name in sorted(before.keys() & after.keys())
        if before[name] != after[name]
    )


def _flatten(spec: ServiceSpec) -> dict[str, str]:
    found: dict[str, str] = {}
    plain = canonical(spec)
    plain["source"].pop("origin", None)
    if spec.failover is not None and not spec.fails_over:
        plain["history"] = plain.pop("failover").get("history", True)
    _walk("", plain, found)
    for key in ("name", "project"):
        found.pop(key, None)
    return found


def _walk(prefix: str, value: Any, found: dict[str, str]) -> None:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            _walk(f"{prefix}.{key}" if prefix else str(key), inner, found)
    elif isinstance(value, list | tuple) and (prefix in _NAMED_BY or prefix == "routes") and value:
        for name, inner in zip(_unique_names(prefix, value), value, strict=True):
            _walk(f"{prefix}.{name}", inner or {"path": "/"}, found)
    else:
        found[prefix] = msgspec.json.encode(value).decode()


def _unique_names(prefix: str, value: list[Any] | tuple[Any, ...]) -> list[str]:
    """Return the shortest name of each item that no other has. An item would otherwise hide its namesake."""
    choices = [(*_names(prefix, inner), f"{_names(prefix, inner)[-1]}#{n}") for n, inner in enumerate(value, 1)]
    counts = Counter(name for names in choices for name in set(names))
    return [next(name for name in names if counts[name] == 1) for names in choices]


def _names(prefix: str, item: dict[str, Any]) -> tuple[str, ...]:
    """Return ever longer names for an item, such as `53`, `53/udp` and `53/udp@127.0.0.1:5353`."""
    if prefix == "routes":
        place = " ".join((f"{item.get('domain') or '*'}{item.get('path', '/')}", *item.get("methods", ())))
        headers = item.get("headers", {})
        return " ".join((place, *headers)), " ".join((place, *map("=".join, headers.items())))
    if prefix != "ports":
        return (str(item[_NAMED_BY[prefix]]),)
    port = msgspec.convert(item, PortSpec)
    name = f"{port.port}/{port.protocol.value}"
    host = "unpublished" if port.host_port is None else join_host_port(port.host_ip.strip("[]"), port.host_port)
    return str(port.port), name, f"{name}@{host}"
