"""Read and validate the network settings of a service, for service files, Compose files and API requests. No I/O."""

import ipaddress
import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from orca.model.spec.connectivity import (
    SERVICE_PREFIX,
    definition_of,
    following,
    holds_host_resource,
    joined_namespaces,
    network_of,
    options_of,
    with_network,
)
from orca.model.spec.network_options import BRIDGE_NAME, AddressPool, NetworkAttachment, NetworkDefinition
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import ContainerImage, ExecCheck, ServiceSpec
from orca.specs.container_option_readers import read_names, read_settings, read_text
from orca.specs.error_collector import Fault, shown
from orca.specs.reader_types import note_origins
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import SERVICE_MODE, addresses, mac_address, texts, words

DEFINITION_KEYS: Final = ("name", "internal", "driver", "driver_opts", "enable_ipv6", "labels", "ipam")
ATTACHMENT_KEYS: Final = ("aliases", "ipv4_address", "ipv6_address", "link_local_ips", "mac_address")


def read_definition(table: Section) -> NetworkDefinition:
    """Read the `DEFINITION_KEYS` of a table."""
    driver = table.read("driver", read_text, "")
    driver_opts = table.read("driver_opts", read_settings, {})
    if driver_opts.pop(BRIDGE_NAME, None) is not None:
        table.item.ignore(f"{BRIDGE_NAME} is ignored; service discovery needs Docker's own bridge names")
    if driver == "overlay":  # every Orca network spans hosts
        if driver_opts:
            table.item.ignore("the options of an overlay network are ignored; traffic between hosts is encrypted")
        driver, driver_opts = "", {}
    definition = NetworkDefinition(
        name=table.read("name", read_text, ""),
        internal=table.read("internal", Item.boolean, False),
        driver="" if driver in {"bridge", "default"} else driver,
        driver_opts=driver_opts,
        enable_ipv6=table.read("enable_ipv6", Item.boolean, False),
        labels=table.read("labels", read_settings, {}),
    )
    if (given := table.get("ipam")) is None:
        return definition
    ipam = Section(given, ("driver", "config", "options"), allows_extensions=given.node.is_loose)
    allocator = ipam.read("driver", read_text, "")
    return replace(
        definition,
        pools=tuple(pool for pool in map(_read_pool, ipam.read("config", Item.items, ())) if pool != AddressPool("")),
        ipam_driver="" if allocator == "default" else allocator,
        ipam_options=ipam.read("options", read_settings, {}),
    )


def _read_pool(item: Item) -> AddressPool:
    table = Section(item, ("subnet", "ip_range", "gateway", "aux_addresses"), allows_extensions=item.node.is_loose)
    return AddressPool(
        subnet=table.read("subnet", read_text, ""),
        ip_range=table.read("ip_range", read_text, ""),
        gateway=table.read("gateway", read_text, ""),
        aux_addresses=table.read("aux_addresses", read_settings, {}),
    )


def read_attachment(table: Section) -> NetworkAttachment:
    """Read the `ATTACHMENT_KEYS` of a table."""
    return NetworkAttachment(
        aliases=tuple(dict.fromkeys(table.read("aliases", read_names, ()))),
        ipv4_address=table.read("ipv4_address", read_text, ""),
        ipv6_address=table.read("ipv6_address", read_text, ""),
        link_local_ips=table.read("link_local_ips", read_names, ()),
        mac_address=table.read("mac_address", read_text, ""),
    )


def with_service_file_networks(spec: ServiceSpec, section: Section, origins: dict[str, Item]) -> ServiceSpec:
    """Add the `networks`, `network_mode` and `links` of a service file."""
    mode = section.read("network_mode", Item.filled_text, "")
    for field, key in (("network.mode", "network_mode"), ("network.links", "links")):
        if (item := section.get(key)) is not None:
            note_origins(origins, field, item)
    tables: dict[str, Section] = {}
    if (given := section.get("networks")) is not None and given.is_table:
        for name, item in given.entries():
            origins[f"network.definitions.{name}"] = origins[f"network.attachments.{name}"] = item
            tables[name] = Section(item, (*DEFINITION_KEYS, *ATTACHMENT_KEYS, "external", "endpoint_opts"))
        names = tuple(tables)
    else:
        names = section.read("networks", Item.strings, () if mode else ("default",))
    spec = with_network(
        replace(spec, networks=names),
        mode=mode,
        definitions={
            name: replace(read_definition(table), external=table.read("external", Item.boolean, False))
            for name, table in tables.items()
        },
        attachments={
            name: replace(read_attachment(table), driver_opts=table.read("endpoint_opts", read_settings, {}))
            for name, table in tables.items()
        },
        links=section.read("links", Item.string_map, {}),
    )
    return following(spec)


def find_network_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the network options and shared namespaces of one service."""
    network = network_of(spec)
    if spec.network is not None and not isinstance(spec.source, ContainerImage):
        yield Fault("networks", "network options are for containers; this service is a Wasm module", "a list of names")
        return
    if network.mode:
        yield from _mode_faults(spec, network.mode)
    for name in sorted({*network.definitions, *network.attachments}.difference(spec.networks)):
        yield Fault("networks", f"network {shown(name)} has settings, but the service does not join it", "")
    for name, definition in network.definitions.items():
        yield from _definition_faults(f"network.definitions.{name}", definition)
    for name, attachment in network.attachments.items():
        yield from _attachment_faults(f"network.attachments.{name}", attachment, definition_of(spec, name))
        if attachment.is_static and (spec.replicas > 1 or spec.scale is not None):
            yield Fault(f"network.attachments.{name}", "replicas cannot share a static address", "one replica")
    yield from words("network.links", network.links)
    yield from words("network.links", tuple(network.links.values()))
    for kind, target in joined_namespaces(spec).items():
        path = "network.mode" if kind == "network" else f"source.options.{kind}"
        if target == spec.name:
            yield Fault(path, "a service cannot join its own namespace", "another service")
        elif target not in spec.placement.beside:
            yield Fault(path, f"the service must run beside {shown(str(target))}", f"{target} in placement.beside")
    if spec.deploy.strategy is not DeployStrategy.ROLLING and holds_host_resource(spec):
        message = "two revisions cannot run side by side with the same devices, addresses or network namespace"
        yield Fault("deploy.strategy", message, '"rolling"')


def _mode_faults(spec: ServiceSpec, mode: str) -> Iterator[Fault]:
    path = "network.mode"
    if mode.startswith("container:"):
        allowed = "service:NAME, with that container as a service of this project"
        yield Fault(path, "a container outside Orca may not be on the same host", allowed)
        return
    if not re.fullmatch(f"host|none|bridge|{SERVICE_MODE}", mode):
        yield Fault(path, f"invalid network mode {shown(mode)}", "host, none, bridge or service:NAME")
    if spec.networks:
        yield Fault(path, "a network mode cannot be combined with networks", "one of them")
    if mode != "bridge" and any(port.host_port is not None for port in spec.ports):
        allowed = "ports on the service that owns the network" if ":" in mode else "no host port"
        yield Fault(path, f"ports cannot be published with network mode {shown(mode)}", allowed)
    probes = (spec.startup, spec.readiness, spec.liveness)
    if mode == "none" and (spec.routes or any(one and not isinstance(one.check, ExecCheck) for one in probes)):
        yield Fault(path, "routes and network probes cannot reach a service without a network", "an exec probe")
    if mode.startswith(SERVICE_PREFIX) and isinstance(spec.source, ContainerImage):
        options = options_of(spec)
        taken = {"hostname": spec.source.hostname, "extra_hosts": spec.source.extra_hosts}
        for field, value in (taken | {"options.dns": options.dns, "options.mac_address": options.mac_address}).items():
            if value:
                message = f"{field.removeprefix('options.')} belongs to the service that owns the network"
                yield Fault(f"source.{field}", message, f"set it on {mode.removeprefix(SERVICE_PREFIX)}")


def _definition_faults(path: str, definition: NetworkDefinition) -> Iterator[Fault]:
    if definition.name:
        yield from words(path, definition.name)
    if definition.name in {"host", "none", "bridge"} or definition.driver in {"host", "none", "null"}:
        yield Fault(path, "Docker's predefined networks cannot be joined by name", "network_mode")
    yield from texts(path, (definition.driver, definition.ipam_driver))
    for table in (definition.driver_opts, definition.labels, definition.ipam_options):
        yield from texts(path, table)
    if any(label.startswith("orca.") for label in definition.labels):
        yield Fault(path, "labels that start with 'orca.' are reserved", "another name")
    for pool in definition.pools:
        for text in (pool.subnet, pool.ip_range or pool.subnet):
            if _subnet(text) is None:
                yield Fault(path, f"invalid subnet {shown(text)}", "such as 172.28.0.0/16")
        yield from addresses(path, tuple(filter(None, (pool.gateway, *pool.aux_addresses.values()))))


def _subnet(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text, strict=False) if "/" in text else None
    except ValueError:
        return None


def _attachment_faults(path: str, attachment: NetworkAttachment, definition: NetworkDefinition) -> Iterator[Fault]:
    yield from words(path, attachment.aliases)
    yield from addresses(path, attachment.link_local_ips)
    yield from texts(path, attachment.driver_opts)
    if attachment.mac_address:
        yield from mac_address(path, attachment.mac_address)
    subnets = [subnet for pool in definition.pools if (subnet := _subnet(pool.subnet)) is not None]
    for version, text in ((4, attachment.ipv4_address), (6, attachment.ipv6_address)):
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            address = None
        if text and (address is None or address.version != version):
            yield Fault(path, f"invalid address {shown(text)}", f"an IPv{version} address")
        elif address is not None and (subnets or not definition.name) and not any(address in one for one in subnets):
            yield Fault(path, f"{text} is not in a subnet of the network", "a subnet in the network's ipam.config")


def find_definition_conflicts(specs: Sequence[ServiceSpec]) -> Iterator[tuple[int, Fault]]:
    """Yield the services, by index, that define a network differently from an earlier one."""
    first: dict[tuple[str, str], ServiceSpec] = {}
    for index, spec in enumerate(specs):
        for name in spec.networks:
            other = first.setdefault((spec.project, name), spec)
            is_wasm = not (isinstance(spec.source, ContainerImage) and isinstance(other.source, ContainerImage))
            if not is_wasm and definition_of(other, name) != definition_of(spec, name):
                message = f"service {shown(str(other.name))} defines network {shown(name)} differently"
                yield index, Fault("networks", message, "the same settings in every service")
