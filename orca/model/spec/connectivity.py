"""What a spec's options imply: its names, its networks and the namespaces that it shares."""

import hashlib
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from orca.model.ids import ProjectName, ServiceName
from orca.model.spec.compose_labels import compose_project_of
from orca.model.spec.container_options import NO_OPTIONS, ContainerOptions
from orca.model.spec.network_options import (
    NO_NETWORK_OPTIONS,
    PLAIN_ATTACHMENT,
    PLAIN_NETWORK,
    NetworkAttachment,
    NetworkDefinition,
    NetworkOptions,
)
from orca.model.spec.service import ContainerImage, DependencySpec, ServiceSpec, canonical

SERVICE_PREFIX: Final = "service:"


def options_of(spec: ServiceSpec) -> ContainerOptions:
    """Return the container options, which are all defaults for a Wasm module."""
    return (spec.source.options if isinstance(spec.source, ContainerImage) else None) or NO_OPTIONS


def network_of(spec: ServiceSpec) -> NetworkOptions:
    """Return the network options or their defaults."""
    return spec.network or NO_NETWORK_OPTIONS


def with_options(spec: ServiceSpec, **changes: Any) -> ServiceSpec:
    """Change container options. A spec without any has None, so that equal specs have one stored form."""
    if not isinstance(spec.source, ContainerImage):
        return spec
    options = replace(options_of(spec), **changes)
    return replace(spec, source=replace(spec.source, options=None if options == NO_OPTIONS else options))


def with_network(spec: ServiceSpec, **changes: Any) -> ServiceSpec:
    """Change network options. A spec without any has None, so that equal specs have one stored form."""
    network = replace(network_of(spec), **changes)
    network = replace(
        network,
        definitions={name: one for name, one in network.definitions.items() if one != PLAIN_NETWORK},
        attachments={name: one for name, one in network.attachments.items() if one != PLAIN_ATTACHMENT},
    )
    return replace(spec, network=None if network == NO_NETWORK_OPTIONS else network)


def definition_of(spec: ServiceSpec, network: str) -> NetworkDefinition:
    """Return the definition of one of the spec's networks."""
    return network_of(spec).definitions.get(network, PLAIN_NETWORK)


def attachment_of(spec: ServiceSpec, network: str) -> NetworkAttachment:
    """Return the spec's settings in one of its networks."""
    return network_of(spec).attachments.get(network, PLAIN_ATTACHMENT)


def network_id(spec: ServiceSpec, network: str) -> str:
    """Return a network's cluster-wide identity: the name that it has, or would have, under Compose."""
    return definition_of(spec, network).name or f"{spec.project}_{network}"


def network_name(project: ProjectName, network: str, definition: NetworkDefinition = PLAIN_NETWORK) -> str:
    """Return the Docker name of a network. Docker cannot change a network, so other settings give another name."""
    if definition == PLAIN_NETWORK:
        return f"orca-{project}-{network}"
    digest = hashlib.sha256(msgspec.json.encode(canonical(definition), order="sorted")).hexdigest()
    return definition.name or f"orca-{project}-{network}-{digest[:8]}"


def is_isolated(spec: ServiceSpec) -> bool:
    """Return whether the service is on internal networks only."""
    return bool(spec.network and spec.networks) and all(definition_of(spec, one).internal for one in spec.networks)


def aliases_in(spec: ServiceSpec, network: str) -> tuple[str, ...]:
    """Return the service's aliases in `network`."""
    return (*spec.aliases, *attachment_of(spec, network).aliases)


def host_names(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the container's host name, without and with its domain."""
    name = spec.source.hostname if isinstance(spec.source, ContainerImage) else None
    domain = options_of(spec).domainname
    return () if not name else (name, f"{name}.{domain}") if domain else (name,)


def replica_names(spec: ServiceSpec, slot: int) -> tuple[str, ...]:
    """Return the names that Compose generates for a container, such as `shop-db-1` and the older `shop_db_1`."""
    spellings = (spec.name, *(one for one in spec.aliases if one.lower().replace("_", "-") == spec.name))
    projects = dict.fromkeys((spec.project, compose_project_of(spec)))
    return tuple(
        mark.join((project, name, str(slot + 1))) for project in projects for name in spellings for mark in "-_"
    )


def joined_namespaces(spec: ServiceSpec) -> dict[str, ServiceName]:
    """Return the services whose `network`, `pid` or `ipc` namespace this one joins."""
    options = options_of(spec)
    modes = {"network": network_of(spec).mode, "pid": options.pid, "ipc": options.ipc}
    return {
        kind: ServiceName(mode.removeprefix(SERVICE_PREFIX))
        for kind, mode in modes.items()
        if mode.startswith(SERVICE_PREFIX)
    }


def following(spec: ServiceSpec) -> ServiceSpec:
    """Place the service beside those whose namespaces it joins, and start it after them."""
    joined = [name for name in joined_namespaces(spec).values() if name != spec.name]
    known = {one.service for one in spec.depends_on}
    added = (DependencySpec(service=name) for name in dict.fromkeys(joined) if name not in known)
    beside = (*spec.placement.beside, *(name for name in dict.fromkeys(joined) if name not in spec.placement.beside))
    return replace(spec, depends_on=(*spec.depends_on, *added), placement=replace(spec.placement, beside=beside))


def holds_host_resource(spec: ServiceSpec) -> bool:
    """Return whether a replica may hold a port, address or device that its replacement needs."""
    options, network = options_of(spec), network_of(spec)
    if options.devices or options.mac_address or network.mode == "host" or network.mode.startswith(SERVICE_PREFIX):
        return True
    return any(one.is_static for one in network.attachments.values())


def without_identity(spec: ServiceSpec) -> ServiceSpec:
    """Remove the aliases, addresses, terminal and hooks of a service, for a job that runs next to it."""
    spec = with_options(spec, mac_address="", tty=False, stdin_open=False, post_start=(), pre_stop=())
    return with_network(replace(spec, aliases=()), attachments={})
