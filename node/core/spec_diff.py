"""Field-by-field differences between two specs, for display."""

from typing import Any

import msgspec

from consensus.state.records import SecretPin
from consensus.state.secret_pins import Pins
from orca.model.core_api_view import FieldChange
from orca.model.ids import StateRevision
from orca.model.spec import Protocol, ServiceSpec, canonical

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
    item as changed. Specs contain the names of secrets, never their values.
    """
    old = {} if before is None else _flatten(before)
    new = {} if after is None else _flatten(after)
    keys = list(dict.fromkeys((*old, *new)))
    return tuple(
        FieldChange(key=key, before=old.get(key, ""), after=new.get(key, ""))
        for key in sorted(keys)
        if old.get(key, "") != new.get(key, "")
    )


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
    _walk("", plain, found)
    for key in ("name", "project"):
        found.pop(key, None)
    return found


def _walk(prefix: str, value: Any, found: dict[str, str]) -> None:
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            _walk(f"{prefix}.{key}" if prefix else str(key), inner, found)
    elif isinstance(value, list | tuple) and prefix in _NAMED_BY and value:
        for name, inner in zip(_unique_names(prefix, value), value, strict=True):
            _walk(f"{prefix}.{name}", inner, found)
    elif isinstance(value, list | tuple) and prefix == "routes" and value:
        for inner in value:
            conditions = "".join(f" {one}" for one in (*inner.get("methods", ()), *inner.get("headers", ())))
            name = f"{prefix}.{inner.get('domain') or '*'}{inner.get('path', '/')}{conditions}"
            _walk(name, inner or {"path": "/"}, found)
    else:
        found[prefix] = msgspec.json.encode(value).decode()


def _unique_names(prefix: str, value: list[Any] | tuple[Any, ...]) -> list[str]:
    """Return a name for each item, adding the protocol to duplicate ports (53/tcp and 53/udp)."""
    names = [str(inner[_NAMED_BY[prefix]]) for inner in value]
    return [
        f"{name}/{inner.get('protocol', Protocol.TCP.value)}" if prefix == "ports" and names.count(name) > 1 else name
        for name, inner in zip(names, value, strict=True)
    ]
