# ruff: noqa: D103 - documented by the WIT
"""`wasi:config`, which serves the service's environment."""

from typing import Final

from node.runtime.wasm.wasi.host import running
from node.runtime.wasm.wasi.registry import Interface

_store = Interface("wasi:config/store")
_runtime = Interface("wasi:config/runtime")
"""The name in early drafts."""
INTERFACES: Final = (_store, _runtime)


@_store.function
@_runtime.function
def get(key: str) -> str | None:
    return running.host.setup.env.get(key)


@_store.function
@_runtime.function
def get_all() -> list[tuple[str, str]]:
    return list(running.host.setup.env.items())
