"""Check the specs of a deploy or rollback against the rest of the state."""

from collections.abc import Collection, Sequence

from consensus.state.cluster import ClusterState
from consensus.state.commands import SpecEntry
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.failover.deploy_checks import failover_conflict
from consensus.state.queries.replicated_data.postgres_deploy_checks import deploy_conflict
from consensus.state.queries.secrets.pins import secret_names
from consensus.state.queries.volumes.writers import added_writers, writer_conflict
from consensus.state.schema_changes import SchemaChange
from consensus.state.tables.services import route_claims
from orca.model.ids import SecretId, ServiceId, display_name
from orca.model.ingress.published_ports import loopback_hosts
from orca.model.secrets.references import find_secret, missing_secret
from orca.model.spec.service import ServiceSpec


def check_secrets(state: ClusterState, spec: ServiceSpec, carried: Collection[SecretId] = ()) -> None:
    """Reject a spec that refers to a secret that neither exists nor is `carried`."""
    for name in secret_names(spec):
        if find_secret(spec.project, name, lambda one: one in state.secrets or one in carried) is None:
            raise CommandRejected("invalid_spec", missing_secret(spec, name))


def check_routes(state: ClusterState, entries: tuple[SpecEntry, ...], leaving: list[ServiceId]) -> None:
    """Reject `entries` that claim the route of a service that is not `leaving`."""
    arriving = {entry.spec.id: entry.spec for entry in entries}
    claims = [route.claim for spec in arriving.values() for route in spec.routes]
    holders = state.service_table.find(route_claims, claims)
    if len(set(claims)) == len(claims) and all(holder.id in arriving for holder in holders):
        return

    # The message is stored, so it names the services in the same order as every other release does.
    after = {name: record.spec for name, record in state.services.items() if name not in leaving} | arriving
    taken: dict[object, ServiceId] = {}
    for service, spec in after.items():
        for route in spec.routes:
            other = taken.setdefault(route.claim, service)
            if other != service and (service in arriving or other in arriving):
                where = f"{route.domain or 'any domain'}{route.path}"
                raise CommandRejected(
                    "conflict",
                    f"{display_name(service)} and {display_name(other)} both route {where}; give one of them "
                    "another domain or path",
                )


def relayed_port_conflict(state: ClusterState, earlier: Sequence[ServiceSpec], leaving: Collection[ServiceId]) -> str:
    """Return why services cannot go back to the relayed ports of their `earlier` specs; empty if they can.

    If a service that is not `leaving` has such a port, the ingress would send all clients to whichever sorts first.
    """
    after = {name: record.spec for name, record in state.services.items() if name not in leaving}
    after.update((spec.id, spec) for spec in earlier)
    for spec in earlier:
        wanted = _ingress_ports(spec)
        for other in after.values() if wanted else ():
            shared = wanted & _ingress_ports(other) & {*spec.relayed_ports, *other.relayed_ports}
            shared = {number for number in shared if not _are_on_other_addresses(spec, other, number)}
            if shared and other.id != spec.id:
                holder = display_name(other.id) if other.project == spec.project else "another project"
                return (
                    f"the earlier revision of {display_name(spec.id)} uses port {min(shared)}, which {holder} has now; "
                    "nothing was changed. Deploy that revision's file with another port"
                )
    return ""


def _are_on_other_addresses(spec: ServiceSpec, other: ServiceSpec, number: int) -> bool:
    """Return whether two services have a relayed port on different addresses of loopback."""
    own_hosts = set(loopback_hosts(spec, number))
    other_hosts = set(loopback_hosts(other, number))
    return bool(own_hosts and other_hosts) and own_hosts.isdisjoint(other_hosts)


def _ingress_ports(spec: ServiceSpec) -> set[int]:
    return {*spec.relayed_ports, *(forwarded.listen for forwarded in spec.ingress.tcp)}


def check_relayed_ports(state: ClusterState, earlier: Sequence[ServiceSpec], leaving: Collection[ServiceId]) -> None:
    """Reject the return to `earlier` specs whose relayed ports a service that is not `leaving` has taken."""
    if reason := relayed_port_conflict(state, earlier, leaving):
        raise CommandRejected("conflict", reason)


def check_writers(state: ClusterState, specs: Sequence[ServiceSpec], leaving: list[ServiceId]) -> None:
    """Reject `specs` that would open data beside a service that is not `leaving`."""
    added = added_writers(state, specs, leaving) if state.schema >= SchemaChange.VOLUME_WRITERS else ()
    reason = writer_conflict(added, {spec.id for spec in specs}) or deploy_conflict(state, specs, leaving)
    if reason := reason or failover_conflict(state, specs, leaving):
        raise CommandRejected("conflict", reason)
