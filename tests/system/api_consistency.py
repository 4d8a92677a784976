"""Compare the API responses of several nodes, except for what each reports only about itself."""

import json
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from tests.support.node.api.endpoints import ROUTES

OWN: Final = {"/v1/gossip", "/v1/node", "/v1/openapi.json", "/v1/session"}
"""Routes that describe the responding node or the session of the caller."""
_NOT_JSON: Final = {route.path for route in ROUTES if route.method == "GET" and route.reply_media != "application/json"}
_ASKED_ABOUT: Final = {one.path for one in ROUTES if any(part.required for part in msgspec.structs.fields(one.query))}
"""Routes with required parameters."""
_OUTSIDE: Final = {"/v1/backups/repository/backups"}
"""Routes that read other storage than the cluster's."""
ASKED_FULLY: Final = {"/v1/events": "?everywhere=1&limit=500", "/v1/quorum": "?from_leader=1"}
"""The parameters that the command line sends."""
OF_OBSERVER: Final = {
    "observation", "is_observer", "at_ms", "age_ms", "silent_ms", "rtt_ms",  # the observer and its time
    "api", "data_dir", "ingress", "started_at_ms",  # each node reports these only for itself
    "clock_offset_ms", "clock_error_ms", "findings", "free_bytes", "store_bytes",  # measured for each request
    "points", "cpu_milli", "memory_bytes",  # change between two requests
    "earlier", "later", "last_sequence",
    "applied_index", "commit_index", "index", "lag",
}  # fmt: skip


def reading(service: str) -> list[str]:
    """Return every path for which all nodes have the same response."""
    plain = [one.path for one in ROUTES if one.method == "GET" and "{" not in one.path and one.path not in OWN]
    plain = [path for path in plain if path not in _NOT_JSON | _ASKED_ABOUT | _OUTSIDE]
    about = (f"/v1/services/default/{service}{rest}" for rest in ("", "/history", "/why", "/diagnosis"))
    return [*(path + ASKED_FULLY.get(path, "") for path in plain), *about]


def common(response: Any) -> Any:
    """Drop the observer's own fields and sort the lists."""
    if isinstance(response, dict):
        kept = {key: common(one) for key, one in response.items()}
        return {key: one for key, one in kept.items() if key not in OF_OBSERVER and not key.endswith("_age_ms")}
    if isinstance(response, list):
        return sorted(map(common, response), key=lambda one: json.dumps(one, sort_keys=True))
    return response


def differences(nodes, path: str) -> list[str]:
    """Describe where the responses of `nodes` to `path` differ."""
    first, *others = (common(one.ask(path)) for one in nodes)
    assert "error" not in first, (path, first)
    return [f"{path}{found}" for other in others for found in _compare(first, other, "")]


def _compare(one: Any, other: Any, place: str) -> Iterator[str]:
    if isinstance(one, dict) and isinstance(other, dict):
        for key in sorted({*one, *other}):
            yield from _compare(one.get(key), other.get(key), f"{place}.{key}")
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        for number, pair in enumerate(zip(one, other, strict=True)):
            yield from _compare(*pair, f"{place}[{number}]")
    elif one != other:
        yield f"{place}: {str(one)[:200]} | {str(other)[:200]}"
