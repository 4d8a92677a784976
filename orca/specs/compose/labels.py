"""Read the labels of a Compose service, and the routes that `orca.*` labels declare."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from orca.model.spec.compose_labels import CONTAINER_NAME_LABEL, PROJECT_LABEL, SERVICE_LABEL
from orca.model.spec.service import PortSpec, RouteSpec
from orca.specs.compose.environment import read_env_file
from orca.specs.compose.name_value_lists import read_labels
from orca.specs.compose.top_level_declarations import ComposeService
from orca.specs.compose.traefik import suggest_routes
from orca.specs.container_option_readers import read_text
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
    if deploy is not None and (labels := deploy.get("labels")) is not None:
        of_service = _with_items(labels)
        given |= {name: entry for name, entry in of_service.items() if name.startswith("orca.")}
        if not all(name.startswith("orca.") for name in of_service):
            labels.ignore("as in Compose, they are not set on the containers; move them to the service's `labels`")
    given |= section.read("labels", _with_items, {})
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


def identifying_labels(section: Section, service: ComposeService, context: Context) -> dict[str, str]:
    """Return the labels with the names that Compose would give the service and its container."""
    labels = {PROJECT_LABEL: context.compose_project or service.project, SERVICE_LABEL: service.raw_name}
    if container_name := section.read("container_name", read_text, ""):
        labels[CONTAINER_NAME_LABEL] = container_name
    return labels


def _with_items(labels: Item) -> dict[str, tuple[Item, str]]:
    """Read a table or a list of labels. Return each one's item and value, by name."""
    if labels.is_table:
        items = dict(labels.entries())
    else:
        items = {str(entry.node.value).partition("=")[0]: entry for entry in labels.items()}
    return {name: (items[name], value) for name, value in read_labels(labels).items()}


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
