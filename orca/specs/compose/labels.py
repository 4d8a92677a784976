"""Read the labels of a Compose service, and the routes that `orca.*` labels declare."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from orca.model.spec.service import PortSpec, RouteSpec
from orca.specs.compose.environment import read_env_file
from orca.specs.compose.name_value_lists import read_labels
from orca.specs.compose.traefik import suggest_routes
from orca.specs.error_collector import shown
from orca.specs.parse_tree import as_table
from orca.specs.reader_types import Context
from orca.specs.routes import clean_prefix
from orca.specs.typed_cursor import Item, Section

_LABELS: Final = ("orca.domain", "orca.path", "orca.port", "orca.health")


def read_service_labels(
    section: Section, deploy: Section | None, context: Context, origins: dict[str, Item]
) -> tuple[dict[str, str], dict[str, tuple[Item, str]]]:
    """Return the container labels and, separately, the `orca.*` directives with their items."""
    found: dict[str, str] = {}
    orders: dict[str, tuple[Item, str]] = {}
    given: dict[str, tuple[Item, str]] = {}
    for item in section.read("label_file", Item.items_or_one, []):
        if (path := item.filled_text()) is not None:
            item.spend(steps=len(given) // 8)
            earlier = {name: value for name, (_, value) in given.items()}
            given |= {name: (item, value) for name, value in read_env_file(item, path, context, {}, earlier).items()}
    for holder in (deploy, section):
        if holder is not None and (labels := holder.get("labels")) is not None:
            entries = _entries(labels)
            given |= {name: (entries[name], value) for name, value in read_labels(labels).items()}
            if holder is deploy and not entries.keys() <= set(_LABELS):
                labels.ignore("these labels are set on the containers, whereas Compose ignores them")
    for name, (item, value) in given.items():
        if name in _LABELS:
            orders[name] = (item, value)
        elif name.startswith("orca."):
            item.refuse(f"unknown label {shown(name)}", ", ".join(_LABELS))
        else:
            found[name] = value
    block = section.read("x-orca", lambda one: as_table(one.node), {})
    if not orders.keys() & {"orca.domain", "orca.path"} and not block.keys() & {"domain", "domains", "path", "routes"}:
        for name, text in suggest_routes(found):
            given[name][0].ignore(text)
    origins.setdefault("labels", section.item)
    return found, orders


def _entries(item: Item) -> dict[str, Item]:
    """Return the items of a table or a list of labels by name."""
    if item.is_table:
        return dict(item.entries())
    return {str(entry.node.value).partition("=")[0]: entry for entry in item.items()}


def read_routes(
    orders: Mapping[str, tuple[Item, str]], ports: tuple[PortSpec, ...], origins: dict[str, Item]
) -> tuple[RouteSpec, ...]:
    """Build routes from `orca.domain` (comma-separated), `orca.path` and `orca.port`."""
    domain, path = orders.get("orca.domain"), orders.get("orca.path")
    item = (domain or path or (None, ""))[0]
    chosen = orders.get("orca.port")
    if item is None:
        if chosen is not None:
            chosen[0].refuse("orca.port needs a route", "orca.domain or orca.path as well, or `port` in x-orca instead")
        return ()
    port = None
    if chosen is not None:
        port = Item(replace(chosen[0].node, value=chosen[1]), chosen[0].key, item.findings).integer()
    prefix = "/" if path is None else clean_prefix(path[1])
    names: list[str | None] = [None] if domain is None else [name.strip().lower() for name in domain[1].split(",")]
    item.spend(values=len(names), steps=8 * len(names))
    for index in range(len(names)):
        origins[f"routes[{index}]"] = item
        if path is not None:
            origins[f"routes[{index}].path"] = path[0]
    return tuple(RouteSpec(domain=name, path=prefix, port=port) for name in names)
