"""Merge two Compose documents or services by the rules of the Compose Specification.

Tables merge by key, lists are appended, and scalars are replaced. The exceptions are listed here by path, with `*` for
the name of a service, volume or network. `!override` replaces a value and `!reset` removes it.
"""

import posixpath
from collections.abc import Callable, Hashable
from typing import Final

from msgspec.structs import replace

from orca.specs.parse_tree import Node, as_list, as_table, text_at
from orca.specs.yaml_parser import OVERRIDE, RESET

Path = tuple[str, ...]
SERVICE: Final[Path] = ("services", "*")


def _paths(*keys: str) -> frozenset[Path]:
    return frozenset((*SERVICE, *key.split(".")) for key in keys)


_REPLACED: Final = _paths(
    *("command", "entrypoint", "healthcheck.test", "x-orca.args", "x-orca.module"),
    *(f"x-orca.deploy.{key}" for key in ("before", "after", "canary_steps")),
    *(f"x-orca.{probe}.exec" for probe in ("health", "readiness", "liveness", "startup")),
)
_SHORT_FOR: Final[dict[Path, str]] = {
    (*SERVICE, "build"): "context",
    (*SERVICE, "x-orca", "schedule"): "cron",
    (*SERVICE, "x-orca", "updates"): "mode",
    ("x-orca", "updates"): "mode",
}
"""A table, or the value of this key."""
_PAIRS: Final = _paths(
    *("environment", "labels", "annotations", "sysctls", "deploy.labels"),
    *("build.args", "build.labels", "build.additional_contexts"),
) | {("volumes", "*", "labels"), ("networks", "*", "labels")}
"""A table, or a list of `name=value`."""
_NAMES: Final = _paths("depends_on", "networks", "models")
"""A table, or a list of its keys."""
_ONE_OR_MANY: Final = _paths("dns", "dns_opt", "dns_search", "env_file", "label_file", "tmpfs")
_HOSTS: Final = _paths("extra_hosts", "build.extra_hosts")


def merge(base: Node, over: Node, path: Path = ()) -> Node:
    """Merge `over` into `base`, which are both at `path`. Tags of `over` are kept; see `without_tags`."""
    is_other_logger = path == (*SERVICE, "logging") and len({text_at(one, "driver") for one in (base, over)} - {""}) > 1
    is_whole = path in _REPLACED or path[:-1] in _PAIRS or path[2:-1] in {("ulimits",), ("x-orca", "files")}
    if over.tag in {RESET, OVERRIDE} or is_whole or is_other_logger:
        return over
    if over.value is None or base.value is None:
        return base if over.value is None else over
    base, over = _long_form(base, path), _long_form(over, path)
    if isinstance(base.value, dict) and isinstance(over.value, dict):
        merged = dict(base.value)
        for key, node in over.value.items():
            merged[key] = merge(merged[key], node, _below(path, key)) if key in merged else node
        return replace(base, value=merged)
    if isinstance(base.value, tuple) and isinstance(over.value, tuple):
        # Not by `_IDENTITIES`: the same route twice in one file remains an error.
        redefined = set(map(_route, over.value)) if path == (*SERVICE, "x-orca", "routes") else None
        kept = tuple(one for one in base.value if _route(one) not in redefined) if redefined else base.value
        return replace(base, value=kept + over.value)
    return over


def without_tags(node: Node, path: Path = ()) -> Node:
    """Finish a merge: drop what is `!reset`, and keep the last of list entries that have the same identity."""
    value = node.value
    if isinstance(value, dict):
        value = {key: without_tags(one, _below(path, key)) for key, one in value.items() if one.tag != RESET}
    elif isinstance(value, tuple):
        value = tuple(without_tags(one, (*path, "[]")) for one in value if one.tag != RESET)
        identify = _IDENTITIES.get(".".join(path[2:])) if path[:2] == SERVICE else None
        if identify is not None:
            value = tuple({identify(one) or index: one for index, one in enumerate(value)}.values())
    return replace(node, value=value, tag="")


def _below(path: Path, key: str) -> Path:
    return (*path, "*" if len(path) == 1 and path != ("x-orca",) else key)


def _long_form(node: Node, path: Path) -> Node:
    """Convert a value that has several notations to the one that can be merged."""
    value = node.value
    if isinstance(value, str) and path in _SHORT_FOR:
        return replace(node, value={_SHORT_FOR[path]: node})
    if isinstance(value, str) and path == (*SERVICE, "x-orca", "health") and value.startswith("/"):
        return replace(node, value={"http": node})
    if isinstance(value, str) and path in _ONE_OR_MANY:
        return replace(node, value=(node,))
    if isinstance(value, dict) and path in _HOSTS:
        hosts = (replace(one, value=f"{name}={one.value}") for name, ones in value.items() for one in as_list(ones))
        return replace(node, value=tuple(hosts))
    if not isinstance(value, tuple) or not all(isinstance(one.value, str) for one in value):
        return node
    if path in _PAIRS:
        pairs = ((one, *str(one.value).partition("=")) for one in value)
        table = {name: replace(one, value=text if mark else None, is_plain=False) for one, name, mark, text in pairs}
        return replace(node, value=table)
    if path in _NAMES:
        defaults = {"condition": "service_started", "required": "true"} if path[-1] == "depends_on" else {}
        table = {
            str(one.value): replace(one, value={key: replace(one, value=text) for key, text in defaults.items()})
            for one in value
        }
        return replace(node, value=table)
    return node


def _text(node: Node) -> str:
    return node.value if isinstance(node.value, str) else ""


def _target(node: Node) -> str:
    """Return the container path of a volume or device."""
    parts = _text(node).split(":")
    return (text_at(node, "target") or parts[min(1, len(parts) - 1)]).rstrip("/")


def _file_target(root: str) -> Callable[[Node], str]:
    def target(node: Node) -> str:
        name = text_at(node, "target") or text_at(node, "source") or _text(node)
        return name and posixpath.join(root, name)

    return target


def _port(node: Node) -> Hashable:
    if as_table(node):
        address, host, port, protocol = (text_at(node, key) for key in ("host_ip", "published", "target", "protocol"))
    else:
        ports, _, protocol = _text(node).partition("/")
        address, host, port = ("", "", *ports.rsplit(":", 2))[-3:]
    return port and (address.strip("[]") or "0.0.0.0", host, port, protocol.lower() or "tcp")  # noqa: S104


def _route(node: Node) -> Hashable:
    table = as_table(node)
    methods = frozenset(map(_text, as_list(table["methods"]))) if "methods" in table else None
    headers = as_table(table["headers"]) if "headers" in table else {}
    conditions = methods, frozenset((name, _text(one)) for name, one in headers.items())
    return text_at(node, "domain").lower(), text_at(node, "path").rstrip("/"), conditions


_IDENTITIES: Final[dict[str, Callable[[Node], Hashable]]] = {
    **dict.fromkeys(("cap_add", "cap_drop", "dns", "dns_opt", "dns_search", "expose", "links", "profiles"), _text),
    **dict.fromkeys(("extra_hosts", "external_links", "group_add", "security_opt", "volumes_from"), _text),
    **dict.fromkeys(("build.extra_hosts", "build.tags"), _text),
    **{f"x-orca.{key}": _text for key in ("domain", "domains", "triggers", "allowed_hosts", "schedule.events")},
    **{f"x-orca.ingress.{key}": _text for key in ("tcp", "udp", "allow", "deny", "unheld_calls")},
    **{f"x-orca.placement.{key}": _text for key in ("constraints", "prefer", "beside", "apart_from")},
    "tmpfs": lambda node: _text(node).partition(":")[0],
    "volumes": _target,
    "devices": _target,
    "ports": _port,
    "configs": _file_target("/"),
    "secrets": _file_target("/run/secrets"),
    "env_file": lambda node: posixpath.normpath(text_at(node, "path") or _text(node)),
}
"""What makes two entries of a service's list the same. An invalid entry has no identity and is kept."""
