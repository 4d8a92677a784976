"""Read the networks of a Compose file, and the attachments, names and links of its services."""

from typing import Final

from msgspec.structs import replace

from orca.model.ids import ServiceName
from orca.model.spec.connectivity import SERVICE_PREFIX, following, network_of, options_of, with_network, with_options
from orca.model.spec.network_options import PLAIN_ATTACHMENT, PLAIN_NETWORK, NetworkAttachment, NetworkDefinition
from orca.model.spec.service import DependencySpec, PortSpec, ServiceSpec
from orca.specs.compose.top_level_declarations import ComposeService, Declared
from orca.specs.container_option_readers import read_settings, read_text
from orca.specs.error_collector import shown
from orca.specs.network_options import ATTACHMENT_KEYS, DEFINITION_KEYS, read_attachment, read_definition
from orca.specs.parse_tree import text_at
from orca.specs.reader_types import ReadService
from orca.specs.typed_cursor import Item, Section

NETWORK_IGNORED: Final = {"enable_ipv4": "service discovery needs IPv4, so it is always enabled"}
ATTACHMENT_IGNORED: Final = {
    "gw_priority": "Docker chooses the default gateway",
    "interface_name": "Docker names the interfaces",
}

_MODES: Final = ("host", "none", "bridge")
_LINKED_BRIDGE: Final = "bridge"
"""The project network that replaces Docker's default bridge for linked services, since that has no DNS."""


def _read_network(key: str, item: Item | None, project: str) -> NetworkDefinition:
    if item is None or item.node.value is None:
        return PLAIN_NETWORK
    table = Section(item, (*DEFINITION_KEYS, "external", "attachable"), ignored=NETWORK_IGNORED, allows_extensions=True)
    definition = read_definition(table)
    if (external := table.get("external")) is not None and (external.is_table or external.boolean()):
        older = Section(external, ("name",)).read("name", read_text, "") if external.is_table else ""
        return NetworkDefinition(name=definition.name or older or key, external=True, internal=definition.internal)
    if definition.driver:
        item.ignore(f"with driver {shown(definition.driver)}, names resolve only to containers on the same host")
    return replace(definition, name="") if definition.name == f"{project}_{key}" else definition


def _read_attachments(
    section: Section, service: ComposeService, origins: dict[str, Item]
) -> dict[str, NetworkAttachment]:
    """Return the service's networks by descending priority."""
    given = section.get("networks")
    entries: list[tuple[str, Item]] = []
    if given is not None and given.is_table:
        entries = given.entries()
    elif given is not None:
        entries = [(text, item) for item in given.items() if (text := item.filled_text()) is not None]
    found: dict[str, NetworkAttachment] = {}
    priorities: dict[str, int] = {}
    for name, item in entries:
        if name != "default" and name not in service.declared.networks:
            allowed = ", ".join(sorted({"default", *service.declared.networks}))
            item.spend(steps=len(service.declared.networks) // 4)
            item.refuse(f"network {shown(name)} is not declared at the top level", allowed)
        origins[f"network.attachments.{name}"] = item
        found[name] = PLAIN_ATTACHMENT
        if item.is_table:
            known = (*ATTACHMENT_KEYS, "driver_opts", "priority")
            table = Section(item, known, ignored=ATTACHMENT_IGNORED, allows_extensions=True)
            found[name] = replace(read_attachment(table), driver_opts=table.read("driver_opts", read_settings, {}))
            priorities[name] = table.read("priority", Item.integer, 0)
            if found[name].ipv4_address or found[name].ipv6_address:
                item.ignore("a static address is reachable only on its own host; from other hosts, use the name")
    return dict(sorted(found.items(), key=lambda entry: -priorities.get(entry[0], 0)))


def _read_links(section: Section, service: ComposeService, origins: dict[str, Item]) -> dict[str, str]:
    """Return the target of each name in `links` and `external_links`."""
    links: dict[str, str] = {}
    for key in ("external_links", "links"):
        for item in section.read(key, Item.items, ()):
            origins.setdefault("network.links", item)
            target, _, alias = (item.text() or "").partition(":")
            if key == "external_links":
                links[alias or target] = target
            elif target not in service.names:
                item.refuse(f"service {shown(target)} does not exist", ", ".join(service.names))
            else:
                links[alias or target] = service.names[target] if alias not in {"", target} else target
                if target not in service.inactive and target != service.raw_name:
                    origins[f"links.{service.names[target]}"] = item
    return {alias: target for alias, target in links.items() if alias != target}


def _renamed(mode: str, item: Item | None, service: ComposeService) -> str:
    """Return `mode` with the Orca name of the service that it refers to, by its own name or its container's."""
    if mode.startswith("container:"):
        service.item.spend(steps=len(service.names) // 4)
    for name, entry in service.declared.services.items() if mode.startswith("container:") else ():
        if mode == f"container:{text_at(entry.node, 'container_name') or f'{service.project}-{name}-1'}":
            mode = SERVICE_PREFIX + name
    target = mode.removeprefix(SERVICE_PREFIX)
    if item is None or target == mode:
        return mode
    if target not in service.names or target in service.inactive:
        active = ", ".join(name for name in service.names if name not in service.inactive)
        item.refuse(f"service {shown(target)} does not exist or is disabled by its profiles", active)
        return ""
    return SERVICE_PREFIX + service.names[target]


def with_networks(
    spec: ServiceSpec, section: Section, service: ComposeService, origins: dict[str, Item]
) -> ServiceSpec:
    """Add the service's networks, DNS names and shared namespaces."""
    attachments = _read_attachments(section, service, origins)
    given = origins["network.mode"] = section.get("network_mode") or section.get("networks") or section.item
    mode = _renamed(section.read("network_mode", read_text, ""), given, service)
    mode = "bridge" if mode == "default" else mode
    if not attachments and not mode:
        attachments["default"] = PLAIN_ATTACHMENT
    definitions = {}
    for name in attachments:
        if (item := service.declared.network_definitions.get(name)) is not None:
            origins[f"network.definitions.{name}"] = item
            definitions[name] = _read_network(name, item, service.project)
    if len(attachments) == 1 and not mode and (only := next(iter(definitions.values()), None)) and only.name in _MODES:
        mode, attachments, definitions = only.name, {}, {}  # Swarm's way to write a network mode
    elif mode and mode not in _MODES and ":" not in mode and not attachments:  # the name of an existing network
        origins[f"network.definitions.{mode}"] = given
        attachments[mode], definitions[mode] = PLAIN_ATTACHMENT, NetworkDefinition(name=mode, external=True)
        mode = ""
    if mode in {"host", "none"} and any(port.host_port is not None for port in spec.ports):
        given.ignore(f"ports are not published with network mode {mode}")
        ports = (PortSpec(port=port.port, protocol=port.protocol) for port in spec.ports)
        spec = replace(spec, ports=tuple(dict.fromkeys(ports)))
    each = [one.aliases for one in attachments.values()]
    everywhere = set(each[0]).intersection(*each) if each else set()
    common = [alias for alias in (each[0] if each else ()) if alias in everywhere]
    options = options_of(spec)
    spec = with_options(
        replace(spec, networks=tuple(attachments), aliases=_names(common, section, service, origins)),
        pid=_renamed(options.pid, section.get("pid"), service),
        ipc=_renamed(options.ipc, section.get("ipc"), service),
    )
    return with_network(
        spec,
        mode=mode,
        definitions=definitions,
        attachments={
            name: replace(one, aliases=tuple(alias for alias in one.aliases if alias not in everywhere))
            for name, one in attachments.items()
        },
        links=_read_links(section, service, origins),
    )


def _names(aliases: list[str], section: Section, service: ComposeService, origins: dict[str, Item]) -> tuple[str, ...]:
    """Return the aliases that apply in every network."""
    names = dict.fromkeys(aliases)
    if service.raw_name != service.name:
        names[service.raw_name] = None
    item = section.get("container_name")
    name = None if item is None else read_text(item)
    if item is not None and name is not None and name != service.name and name not in names:
        origins[f"aliases[{len(names)}]"] = item
        names[name] = None
    return tuple(names)


def _linked(service: ReadService) -> list[ServiceName]:
    """Return the targets of the service's `links`, which `_read_links` noted among its origins."""
    return [ServiceName(field.removeprefix("links.")) for field in service.origins if field.startswith("links.")]


def connect_services(services: list[ReadService], declared: Declared) -> list[ReadService]:
    """Check the top-level networks, and apply the settings of one service that affect another."""
    for key, item in declared.network_definitions.items():
        _read_network(key, item, "")
    in_links = {name for one in services if _linked(one) for name in (one.spec.name, *_linked(one))}
    connected = []
    for service in services:
        listed = {one.service for one in service.spec.depends_on}
        implied = [name for name in _linked(service) if name not in listed]
        dependencies = (*service.spec.depends_on, *(DependencySpec(service=name, restarts=True) for name in implied))
        spec = following(replace(service.spec, depends_on=dependencies))
        if network_of(spec).mode == "bridge" and spec.name in in_links and not spec.networks:
            service.origin("network.mode").ignore("linked services share a project network, not the default bridge")
            spec = with_network(replace(spec, networks=(_LINKED_BRIDGE,)), mode="")
        connected.append(replace(service, spec=spec))
    return connected
