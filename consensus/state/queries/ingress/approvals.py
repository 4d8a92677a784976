"""Record the destinations that a deployer without project limits has chosen for a project.

Nodes connect to an approved destination whatever its address; all others are subject to
`node.core.network.egress_policy`. An approval belongs to the project and is no part of a revision. It therefore
replaces no replica, covers rollbacks, runs and later deploys by a limited token, and ends when no retained revision
names the destination.

Schema 3 stores approvals in `ServiceRecord.approved`. Until then they are derived from the actors of the revisions.
"""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.access.sso_access import may_deploy
from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ProjectName, WebhookId
from orca.model.images.references import DEFAULT_REGISTRY, parse_reference
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, ServiceSpec, WasmModule

_OWN_ACTORS: Final = (REMEDIATION_ACTOR, "schedule")
"""The cluster only deploys again what someone else chose."""


def auth_key(url: str) -> str:
    """Return the approval of a `forward_auth` URL."""
    return f"forward_auth {url}"


def registry_key(registry: str) -> str:
    """Return the approval of an image registry."""
    return f"registry {registry}"


def guest_key(module: WasmModule, entry: str) -> str:
    """Return the approval of an entry of `allowed_hosts`. Other code does not inherit it."""
    return f"allowed_hosts {module.module} {entry}"


def auth_urls(spec: ServiceSpec) -> list[str]:
    """Return the distinct `forward_auth` URLs of `spec`."""
    rules = (spec.ingress.rules, *(route.rules for route in spec.routes))
    return list(dict.fromkeys(one.ask.url for one in rules if one is not None and one.ask is not None))


def destinations(spec: ServiceSpec) -> set[str]:
    """Return the approvals that `spec` can use. `*` names no destination, so it cannot be approved."""
    found, source = set(map(auth_key, auth_urls(spec))), spec.source
    if not isinstance(source, ContainerImage):
        found.update(guest_key(source, entry) for entry in source.allowed_hosts if entry.partition(":")[0] != "*")
    elif (registry := parse_reference(source.image).registry) != DEFAULT_REGISTRY:
        found.add(registry_key(registry))
    return found


def is_unlimited(state: ClusterState, actor: str) -> bool:
    """Return whether `actor` is known to have no project limits. A token, user or webhook that is gone is not."""
    kind, _, name = actor.partition(":")
    if kind == "token":
        return any(one.name == name and not one.projects for one in tuple(state.api_tokens.values()))
    if kind == "sso":
        return may_deploy(state, name, ())
    if kind == "webhook":
        hook = state.webhooks.get(WebhookId(name))
        return hook is not None and not hook.projects
    return actor not in _OWN_ACTORS


def approvals_of(state: ClusterState, project: ProjectName) -> frozenset[str]:
    """Return the approvals of `project`. Any thread may call it."""
    records = [one for one in tuple(state.services.values()) if one.spec.project == project]
    is_stored = state.schema >= SchemaChange.APPROVALS
    return frozenset(key for one in records for key in (one.approved if is_stored else derived_approvals(state, one)))


def record_approvals(state: ClusterState, specs: Iterable[ServiceSpec], *, approves: bool) -> bool:
    """Update the approvals of services that were just deployed, and return whether any changed.

    A service also keeps those that it shares with another, so that they outlast the removal of that one.
    """
    is_changed, shared = False, dict[ProjectName, frozenset[str]]()
    for spec in specs if state.schema >= SchemaChange.APPROVALS else ():
        record, named = state.services[spec.id], _chosen(state, spec)
        if named and not approves:
            if spec.project not in shared:
                shared[spec.project] = approvals_of(state, spec.project)
            named &= shared[spec.project]
        retained = (key for one in record.revisions for key in destinations(one.spec)) if record.approved else ()
        approved = tuple(sorted(named | set(record.approved).intersection(retained)))
        if approved != record.approved:
            state.services[spec.id], is_changed = replace(record, approved=approved), True
    return is_changed


def _chosen(state: ClusterState, spec: ServiceSpec) -> set[str]:
    """Whoever starts a run has not chosen what it inherits from a service."""
    found = destinations(spec)
    for one in tuple(state.services.values()) if found and is_run(spec) else ():
        if one.spec.project == spec.project and not is_run(one.spec):
            found.difference_update(*(destinations(revision.spec) for revision in one.revisions))
    return found


def derived_approvals(state: ClusterState, record: ServiceRecord) -> set[str]:
    """Return the approvals of a service from before schema 3, judging by who deployed its revisions.

    Scaling and restarts can push the last deploy out of the history. Only a limited token is then a suspect.
    """
    trusted = [one for one in record.revisions if one.is_deploy and is_unlimited(state, one.actor)]
    oldest, limits = record.revisions[0], [one.projects for one in tuple(state.api_tokens.values())]
    limits += [one.projects for one in tuple(state.webhooks.values())]
    if (
        not oldest.is_deploy
        and not any(record.spec.project in projects for projects in limits)
        and all(is_unlimited(state, one.actor) for one in record.revisions)
    ):
        trusted.append(oldest)
    return {key for one in trusted for key in _chosen(state, one.spec)}
