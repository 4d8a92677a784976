"""Read the `x-orca` block of a Compose service with the readers of service files, and reconcile it with Compose's keys.

A setting that both can express is an error if they disagree, so that neither wins silently.
"""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from orca.model.ids import ServiceName
from orca.model.spec.service import PlacementSpec, PortSpec, Protocol, ServiceSpec, WasmModule
from orca.specs.compose.key_support import SERVICE_KEYS
from orca.specs.compose.top_level_declarations import ComposeService
from orca.specs.container_options import COMPOSE_KEYS
from orca.specs.error_collector import shown
from orca.specs.extension_names import EXTENSION, is_misspelt_extension, is_own_extension, placement_advice
from orca.specs.gpu import read_gpu
from orca.specs.parse_tree import Node, as_table, size_of
from orca.specs.reader_types import Context
from orca.specs.service_file_fields import read_probes
from orca.specs.shared_settings import (
    SHARED_KEYS,
    is_wasm_service,
    read_module,
    refuse_container_keys,
    with_shared_settings,
)
from orca.specs.typed_cursor import Item, Section

FAILOVER: Final = "failover"
TOP_LEVEL_KEYS: Final = (FAILOVER, "history", "updates")
"""The settings of the block at the top level."""
BLOCK_KEYS: Final = (*SHARED_KEYS, "port", "resources", "healthcheck")
COMPOSE_WORDS: Final = {
    **{key: f"`{key}`" for key in SERVICE_KEYS if key not in {*BLOCK_KEYS, EXTENSION}},
    "name": "key under `services`",
    "project": "top-level `name`",
    "replicas": "`deploy.replicas`",
    "mode": "`deploy.mode`",
    "env": "`environment`",
    "mounts": "`volumes`, whose long syntax takes `x-orca-shared` and `x-orca-data`",
    "aliases": "`networks.NAME.aliases`",
    "stop_timeout": "`stop_grace_period`",
    "pull": "`pull_policy`",
    "oci_runtime": "`runtime`",
    **dict.fromkeys(("log", "log_driver", "log_options"), "`logging`"),
}
"""The other keys of a service file, and what Compose calls them."""
_ELSEWHERE: Final = {
    **{key: f"use Compose's {word}, outside {EXTENSION}" for key, word in COMPOSE_WORDS.items()},
    **dict.fromkeys(("tls", "https", "rate", "users"), "put it under `ingress`"),
    **dict.fromkeys(("before", "after", "strategy"), "put it under `deploy`"),
    "acme": "write `ingress: { tls: acme }`",
    "redirect": "put it in an entry of `routes`",
    "cron": "write `schedule`",
}
_LIMITS: Final = dict.fromkeys(("cpu", "memory", "pids"), "use Compose's `deploy.resources.limits`")
_CHECKS: Final = dict.fromkeys(
    ("test", "command", "interval", "timeout", "retries", "start_period", "start_interval"),
    f"use Compose's `healthcheck`, outside {EXTENSION}",
)
_CONTAINER_KEYS: Final = ("build", "network_mode", "links", "external_links", "healthcheck", *COMPOSE_KEYS)
_ROUTE_KEYS: Final = ("domain", "domains", "path", "routes", "triggers")
_OPTIONAL: Final = frozenset({("ingress", "tls"), ("ingress", "https")})
"""Keys that an empty string leaves at their default. Elsewhere an unset variable could remove an access rule."""


def open_block(service: Section) -> Section | None:
    """Open the service's block, if it has one."""
    if (item := service.get(EXTENSION)) is None:
        return None
    return Section(as_untyped(item), BLOCK_KEYS, elsewhere=_ELSEWHERE)


def as_untyped(item: Item) -> Item:
    """Return `item` in the form for the readers of service files, in which a variable can give any type."""
    item.spend(steps=20 + size_of(item.node)[0])
    return Item(_untyped(item.node, ()), item.key, item.findings)


def _untyped(node: Node, path: tuple[str, ...]) -> Node:
    value = node.value
    if isinstance(value, dict):
        value = {key: _untyped(one, (*path, key)) for key, one in value.items()}
    elif isinstance(value, tuple):
        value = tuple(_untyped(one, (*path, "[]")) for one in value)
    elif value == "" and path in _OPTIONAL:
        value = None
    return replace(node, value=value, is_loose=False, is_untyped=True)


def top_level_advice(key: str) -> str:
    """Say how to turn on one of `TOP_LEVEL_KEYS`."""
    value = "auto" if key == "updates" else "true"
    return f"write `{EXTENSION}: {{ {key}: {value} }}` at the top level of the main Compose file"


def check_top_level(document: Item) -> None:
    """Report what has no effect in a block at the top level of a file, unless it is there to define YAML anchors."""
    for key, item in document.entries():
        if key == EXTENSION:
            _check_top_level_block(item)
        elif (is_own_extension(key) or is_misspelt_extension(key)) and not _has_anchor(item.node):
            meant = (one for one in TOP_LEVEL_KEYS if one in key or one in as_table(item.node))
            advice = next(map(top_level_advice, meant), placement_advice(key))
            item.ignore(f"{shown(key)} has no effect at the top level; {advice}")


def _check_top_level_block(block: Item) -> None:
    if not block.is_table:
        if block.node.value is not None and not block.node.has_anchor:
            block.refuse(f"{shown(EXTENSION)} at the top level must be a table", f"{{ {FAILOVER}: true }}")
        return
    others = [(key, item) for key, item in block.entries() if key not in TOP_LEVEL_KEYS]
    defines_anchors = block.node.has_anchor or any(_has_anchor(item.node) for _, item in others)
    allowed = ", ".join(TOP_LEVEL_KEYS)
    for key, item in others:
        similar = [one for one in TOP_LEVEL_KEYS if key.lower().startswith(one[:2])]
        if not _has_anchor(item.node) and (guess := item.suggestion(key, similar)):
            item.refuse(f"unknown key {shown(key)}{guess}", allowed)
        elif not defines_anchors:
            item.refuse(f"{shown(key)} has no effect at the top level; {placement_advice(EXTENSION)}", allowed)


def _has_anchor(node: Node) -> bool:
    return node.has_anchor or any(map(_has_anchor, as_table(node).values()))


def read_wasm(block: Section, service: Section, context: Context, origins: dict[str, Item]) -> WasmModule | None:
    """Return the module of a Wasm service. Its `image`, which Docker Compose insists on, is not used."""
    if not is_wasm_service(block, has_image=service.has("image", "build")):
        return None
    refuse_container_keys(service, _CONTAINER_KEYS)
    return read_module(block, context, origins)


def with_block(
    spec: ServiceSpec, block: Section, service: ComposeService, context: Context, origins: dict[str, Item]
) -> ServiceSpec:
    """Add the settings that the restart policy and the rollout depend on."""
    label, compose = origins.get("routes[0]"), spec
    spec = with_shared_settings(_with_main_port(spec, block, origins), block, origins, context)
    if label is not None and spec.routes != compose.routes:
        refuse_conflict(next(filter(None, map(block.get, _ROUTE_KEYS))), label)
    if (item := block.get("placement")) is not None:
        spec = replace(spec, placement=_placement(compose.placement, spec.placement, item, service.names))
    if (item := block.get("resources")) and (gpu := Section(item, ("gpu",), elsewhere=_LIMITS).get("gpu")):
        if spec.resources.gpu is not None:
            refuse_conflict(gpu, origins.get("resources.gpu") or origins["resources"])
        origins["resources.gpu"] = gpu
        spec = replace(spec, resources=replace(spec.resources, gpu=read_gpu(gpu)))
    return spec


def with_block_probes(spec: ServiceSpec, block: Section, origins: dict[str, Item]) -> ServiceSpec:
    """Add the probes and `healthcheck.restart`. Unlike in a service file, a container has no default probe."""
    label = origins.get("readiness")
    is_probed = isinstance(spec.source, WasmModule) and label is None
    probes = read_probes(block, origins, spec.ports if is_probed else ())
    for key in ("health", "readiness", "liveness"):
        if label is not None and (item := block.get(key)) is not None:
            refuse_conflict(item, label)
    if (item := block.get("healthcheck")) and (
        restart := Section(item, ("restart",), elsewhere=_CHECKS).get("restart")
    ):
        check = origins.get("healthcheck")
        if check is not None and check.is_table and (older := dict(check.entries()).get("x-orca-restart")):
            refuse_conflict(restart, older)
        elif spec.healthcheck is not None:
            spec = replace(spec, healthcheck=replace(spec.healthcheck, restarts=bool(restart.boolean())))
        elif restart.boolean():
            restart.refuse("the service has no health check", "a `healthcheck` in the service")
    return replace(spec, **probes)


def refuse_conflict(item: Item, other: Item) -> None:
    """Report that `item`, in the block, sets what `other` has already set."""
    item.refuse(f"conflicts with {other.key} ({other.file}:{other.line}); keep only one of them")


def _with_main_port(spec: ServiceSpec, block: Section, origins: dict[str, Item]) -> ServiceSpec:
    """Put `port` first, which makes it the default of routes and probes."""
    item = block.get("port")
    if item is None or (number := item.integer()) is None:
        return spec
    if any(route.port not in {None, number} for route in spec.routes):
        item.refuse("conflicts with the label orca.port; keep only one of them")
    ports = {port: origins[f"ports[{index}]"] for index, port in enumerate(spec.ports)}
    main = next((one for one in ports if (one.port, one.protocol) == (number, Protocol.TCP)), PortSpec(port=number))
    ports = {main: item} | ports
    origins |= {f"ports[{index}]": origin for index, origin in enumerate(ports.values())}
    return replace(spec, ports=tuple(ports))


def _placement(
    compose: PlacementSpec, own: PlacementSpec, item: Item, names: Mapping[str, ServiceName]
) -> PlacementSpec:
    """Combine `deploy.placement` with the block's. A node must satisfy both."""
    pairs: dict[str, tuple[object, object]] = {
        "node": (compose.node, own.node),
        "spread": (compose.spread, own.spread),
        "replicas_per_node_max": (compose.copies_per_node_max, own.copies_per_node_max),
        **{f"labels.{name}": (compose.labels.get(name), value) for name, value in own.labels.items()},
    }
    if not compose.rebalance and "rebalance" in as_table(item.node):
        pairs["rebalance"] = (False, own.rebalance)
    for key, (first, second) in pairs.items():
        if first is not None and second is not None and first != second:
            item.refuse(f"{key} conflicts with {shown(first)} in the service's deploy.placement; keep only one of them")
    return replace(
        own,
        labels=compose.labels | own.labels,
        node=compose.node or own.node,
        spread=compose.spread or own.spread,
        constraints=(*own.constraints, *compose.constraints),
        copies_per_node_max=compose.copies_per_node_max or own.copies_per_node_max,
        architecture=own.architecture or compose.architecture,
        rebalance=compose.rebalance and own.rebalance,
        beside=tuple(names.get(one, one) for one in own.beside),
        apart_from=tuple(names.get(one, one) for one in own.apart_from),
    )
