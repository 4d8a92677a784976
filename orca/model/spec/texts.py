"""List and replace the free-text fields of a spec, which are those that can hold a credential. No I/O."""

from collections.abc import Callable
from typing import Any, Final, NamedTuple, cast

import msgspec

from orca.model.spec.job_derivation import DEPLOY_JOB, EVENT_VARIABLE, ONE_OFF, SCHEDULED
from orca.model.spec.service import BUNDLE_LABEL, FILES_LABEL, ServiceSpec

_Tree = dict[str, "_Tree"]

_PROBE: Final[_Tree] = {"check": {"command": {}, "path": {}}}
_HOOK: Final[_Tree] = {"command": {}, "environment": {}}
_RULES: Final[_Tree] = {"request_headers": {}, "ask": {"url": {}}}
_REPLICA_FIELDS: Final[_Tree] = {
    "env": {},
    "labels": {},
    "source": {
        "command": {},
        "entrypoint": {},
        "args": {},
        "options": {"annotations": {}, "log_options": {}, "post_start": _HOOK, "pre_stop": _HOOK},
    },
    "startup": _PROBE,
    "readiness": _PROBE,
    "liveness": _PROBE,
    "healthcheck": {"command": {}},
    "deploy": {"before": {"command": {}}, "after": {"command": {}}},
    "backup": {"before": {}},
}
_CLUSTER_FIELDS: Final[_Tree] = {
    "mounts": {"options": {"driver_options": {}}},
    "routes": {"rules": _RULES},
    "ingress": {"rules": _RULES},
}
_FIELDS: Final = _REPLICA_FIELDS | _CLUSTER_FIELDS
_GENERATED_KEYS: Final = frozenset({DEPLOY_JOB, EVENT_VARIABLE, ONE_OFF, SCHEDULED})


class TextField(NamedTuple):
    """One value, or the arguments of one command. `name` is the key of a variable, label or header, else empty."""

    path: str
    name: str
    texts: tuple[str, ...]

    @property
    def is_for_replica(self) -> bool:
        """Whether only a replica needs it. The state machine and the proxy read the others, and cannot decrypt."""
        return self.path.partition(".")[0] in _REPLICA_FIELDS


def replace_texts(spec: ServiceSpec, change: Callable[[TextField], tuple[str, ...]]) -> ServiceSpec:
    """Return `spec` with the texts that `change` gives each field."""
    return _replace_in(spec, _FIELDS, "", change)


def text_fields(spec: ServiceSpec) -> list[TextField]:
    """Return the free-text fields that `spec` sets."""
    fields = []

    def collect(field: TextField) -> tuple[str, ...]:
        fields.append(field)
        return field.texts

    replace_texts(spec, collect)
    return fields


def _replace_in[PartT, Part](
    part: PartT, tree: _Tree, prefix: str, change: Callable[[TextField], tuple[str, ...]]
) -> PartT:
    changed = {}
    for name, subtree in tree.items():
        if (old := getattr(part, name, None)) and (new := _replace_value(old, subtree, prefix + name, change)) != old:
            changed[name] = new
    return cast("PartT", msgspec.structs.replace(cast("msgspec.Struct", part), **changed)) if changed else part


def _is_generated(key: str) -> bool:
    return key in _GENERATED_KEYS or key.startswith((FILES_LABEL, BUNDLE_LABEL))


def _replace_value(value: Any, tree: _Tree, path: str, change: Callable[[TextField], tuple[str, ...]]) -> Any:
    if isinstance(value, msgspec.Struct):
        return _replace_in(value, tree, f"{path}.", change)
    if tree:
        return tuple(_replace_in(item, tree, f"{path}.{index}.", change) for index, item in enumerate(value))
    if isinstance(value, dict):
        return {
            key: text if _is_generated(key) else change(TextField(f"{path}.{key}", key, (text,)))[0]
            for key, text in value.items()
        }
    return change(TextField(path, "", (value,)))[0] if isinstance(value, str) else change(TextField(path, "", value))
