"""Decide at a deploy what Orca does differently from a service's file, and say so. No I/O.

The decisions are stored in the spec, because they change the container or its connections. An upgrade therefore
disturbs neither, and the next plan shows the change.
"""

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.schema_changes import SchemaChange
from orca.model.apps.data_paths import data_path_of, with_data_path
from orca.model.apps.write_settings import write_setting_of
from orca.model.ids import ProjectName, ServiceId, display_name, service_id
from orca.model.images.pins import pin_of, with_pin
from orca.model.ingress.published_ports import (
    WEB_PORTS,
    can_relay,
    describe_ports,
    loopback_hosts,
    loopback_relays_of,
    public_relays_of,
    wants_relay,
)
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.compose_labels import PROJECT_LABEL, compose_project_of, is_from_compose
from orca.model.spec.service import RuntimeKind, ServiceSpec, without_reservation
from orca.model.volumes.storage import image_volume_paths


def with_relayed_ports(
    state: ClusterState, nodes: Collection[NodeFacts], spec: ServiceSpec, *, is_confined: bool
) -> ServiceSpec:
    """Choose the published ports that the ingress serves instead of Docker. `nodes` are the live ones."""
    record = state.services.get(spec.id)
    relayed_before = () if record is None else [relay.listen for relay in public_relays_of(record.spec)]
    can_keep_addresses = spec.runtime is RuntimeKind.WASM or not any(node.owner_uid for node in nodes)

    def is_relayed(number: int) -> bool:
        holders = [next((held.holder for held in node.held_ports if held.port == number), "") for node in nodes]
        if loopback_hosts(spec, number):
            return _relays_on_loopback(state, spec, number, is_possible=can_keep_addresses and not any(holders))

        is_web_port = number in WEB_PORTS.values() and "ingress" in holders
        if number in relayed_before:
            return is_web_port or wants_relay(spec, number)
        if not can_keep_addresses:
            return False
        if is_web_port:
            # It would get the requests for every name that has no route, including those of other projects.
            if is_confined:
                return False
            # If the ingress of some node leaves the port free, the service may already be reached there.
            return all(holders) or wants_relay(spec, number)
        return not any(holders) and wants_relay(spec, number)

    candidates = {port.host_port for port in spec.ports if port.host_port is not None and can_relay(spec, port)}
    return replace(spec, relayed_ports=tuple(filter(is_relayed, sorted(candidates))))


def _relays_on_loopback(state: ClusterState, spec: ServiceSpec, number: int, *, is_possible: bool) -> bool:
    """Return whether the ingress serves a port on loopback. It takes a new one only if that `is_possible`."""
    if not wants_relay(spec, number):
        return False
    record = state.services.get(spec.id)
    if record is None:
        return is_possible
    if any(relay.listen == number for relay in loopback_relays_of(record.spec)):
        return True

    # Earlier releases left the port to Docker. Taking it replaces the container, which the same file must not do.
    before = record.spec
    is_same = (before.ports, before.failover, before.updates) == (spec.ports, spec.failover, spec.updates)
    is_undisturbed = is_same and wants_relay(before, number) and not record.is_stopped
    return is_possible and not is_undisturbed


def with_supported_reservation(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Reserve the limits while the cluster has a node of 0.7.0, which knows no other reservation."""
    return spec if state.schema >= SchemaChange.RESERVATIONS else without_reservation(spec)


def with_server_volume(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Give a well-known server a volume for its data, if neither its file nor its image does."""
    if state.schema < SchemaChange.DATA_PATHS:
        return spec
    record = state.services.get(spec.id)
    return with_data_path(spec, None if record is None else record.spec)


def with_append_only_setting(state: ClusterState, spec: ServiceSpec, source: ProjectName | None) -> ServiceSpec:
    """Give a server that fails over its write setting. `source` is the project of which this is a new preview.

    It keeps the setting without failover, after `orca down` and in a preview: Redis's dump may be outdated.
    """
    setting = write_setting_of(spec)
    if setting is None:
        return spec
    projects = (spec.project,) if source is None else (spec.project, source)
    has_file = any(_has_append_only_file(state, service_id(project, spec.name)) for project in projects)

    # Behind a mirror or a rate limit, an image's volumes may be unknown until it runs, which is too late for the first
    # writes. If the image turns out to have none, the setting stays, so that the next deploy keeps the container.
    pin = pin_of(spec)
    if pin.origin is None or has_file:
        pin = replace(pin, volumes=pin.volumes or (setting.data_directory,))
    if not setting.can_apply(with_pin(spec, pin)):
        return spec
    return replace(spec, has_append_only_file=spec.fails_over or has_file)


def _has_append_only_file(state: ClusterState, service: ServiceId) -> bool:
    record = state.services.get(service)
    if record is None:
        return state.data_settings_of(service).has_append_only_file
    return record.spec.has_append_only_file


def with_project_spelling(state: ClusterState, specs: Sequence[ServiceSpec]) -> Iterator[ServiceSpec]:
    """Keep each project's name as its containers' labels already spell it.

    It is `my_shop` from a directory of that name but `my-shop` from a push, which must not replace the replicas.
    """
    deployed = state.service_table.of_projects(*dict.fromkeys(spec.project for spec in specs))
    spellings = {
        record.spec.project: compose_project_of(record.spec) for record in deployed if is_from_compose(record.spec)
    }
    for spec in specs:
        spelling = spellings.get(spec.project) or compose_project_of(spec)
        yield replace(spec, labels={**spec.labels, PROJECT_LABEL: spelling}) if is_from_compose(spec) else spec


def with_stored_marks(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Keep the unused marks that a release before 0.7.0 has stored, so that the same file makes no new revision."""
    record = state.services.get(spec.id)
    if record is None:
        return spec
    return replace(spec, holds_calls=record.spec.holds_calls, is_tunnel=record.spec.is_tunnel)


def adaptation_notes(state: ClusterState, specs: Sequence[ServiceSpec]) -> Iterator[str]:
    """Describe the adaptations that begin or end with this deploy."""
    for spec in specs:
        name = display_name(spec.id)
        record = state.services.get(spec.id)
        before = spec.as_written() if record is None else record.spec
        relayed_before = {relay.listen for relay in public_relays_of(before)}

        if own_ports := {relay.listen for relay in loopback_relays_of(spec)}.difference(before.relayed_ports):
            yield f"{name} is reached at {describe_ports(own_ports)} of its own host's loopback, through the ingress"

        added = {relay.listen for relay in public_relays_of(spec)} - relayed_before
        if web_ports := added.intersection(WEB_PORTS.values()):
            yield f"{name} shares {describe_ports(web_ports)} with the ingress, and gets the names that no route claims"
        if other_ports := added - web_ports:
            yield (
                f"{name} is reached at {describe_ports(other_ports)} of every node, through the ingress. "
                "The hosts' firewalls must allow that, and rules in DOCKER-USER do not restrict it"
            )

        if domains := [
            domain for domain in spec.ingress.automatic_domains if domain not in before.ingress.automatic_domains
        ]:
            redirect = ", and then redirects plain HTTP" if spec.ingress.automatic_redirects else ""
            yield f"{name} gets a public certificate for {', '.join(domains)}{redirect}"

        published = {port.host_port for port in spec.ports}
        if returned := relayed_before.intersection(published).difference(spec.relayed_ports):
            ports = describe_ports(returned)
            yield f"{name} is reached at {ports} only on its own node"

        if record is not None and (path := data_path_of(spec)) and path not in image_volume_paths(before):
            yield f"{name} gets a volume for {path}, so it stays on its node unless its project fails over"

        setting = write_setting_of(spec)
        if setting is not None and spec.has_append_only_file and not before.has_append_only_file:
            yield (
                f"{name} {setting.effect}, unless its configuration file turns persistence off. It keeps the data that "
                "it has"
            )
