"""What nodes of one cluster answer to the same question, without what each can only say of itself."""

import json
from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec

from tests.support.node.api.endpoints import ROUTES
from tests.system.computers import Computer

OWN: Final = {
    "/", "/healthz", "/metrics", "/ui", "/ui/", "/v1/gossip", "/v1/logs", "/v1/node", "/v1/openapi.json", "/v1/session",
    "/v1/watch",
}  # fmt: skip
"""Routes that say something of the node which is asked, or nothing in JSON."""
_ASKED_ABOUT: Final = {one.path for one in ROUTES if any(part.required for part in msgspec.structs.fields(one.query))}
"""Which ask back what is meant."""
ASKED_FULLY: Final = {"/v1/events": "?everywhere=1&limit=500", "/v1/quorum": "?from_leader=1"}
"""As the command line asks them."""
OF_OBSERVER: Final = {
    "observation", "is_observer", "at_ms", "age_ms", "silent_ms", "rtt_ms",  # who looks, and when
    "api", "data_dir", "ingress", "started_at_ms",  # of nodes: each says these of itself alone
    "clock_offset_ms", "clock_error_ms", "findings", "free_bytes", "store_bytes",  # what the doctor measures anew
    "points", "cpu_milli", "memory_bytes",  # what goes on while the next one is asked
    "earlier", "later", "last_sequence",
    "applied_index", "commit_index", "index", "lag",
}  # fmt: skip


def reading(service: str) -> list[str]:
    """Every question to which all nodes have the same answer."""
    plain = [one.path for one in ROUTES if one.method == "GET" and "{" not in one.path and one.path not in OWN]
    plain = [path for path in plain if path not in _ASKED_ABOUT]
    about = (f"/v1/services/default/{service}{rest}" for rest in ("", "/history", "/why", "/diagnosis"))
    return [*(path + ASKED_FULLY.get(path, "") for path in plain), *about]


def common(answer: Any) -> Any:
    """`answer` without what the observer can only say of itself, tables in one order."""
    if isinstance(answer, dict):
        kept = {key: common(one) for key, one in answer.items()}
        return {key: one for key, one in kept.items() if key not in OF_OBSERVER and not key.endswith("_age_ms")}
    if isinstance(answer, list):
        return sorted(map(common, answer), key=lambda one: json.dumps(one, sort_keys=True))
    return answer


def differences(nodes: Sequence[Computer], path: str) -> list[str]:
    """Where the answers of `nodes` to `path` are not the same."""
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
