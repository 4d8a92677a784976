"""Restart the replicas of services that asked to be restarted together with a dependency."""

from collections import defaultdict
from collections.abc import Collection, Iterable

from consensus.state.cluster import ClusterState
from consensus.state.commands.base import Change
from consensus.state.handlers.deploys.revisions import add_revision, next_revision
from consensus.state.queries.services.succession import restarted_template
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import ServiceId, StateRevision, display_name, service_id
from orca.model.spec.service import ServiceSpec


def dependents_to_restart(specs: Iterable[ServiceSpec], replaced: Collection[ServiceId]) -> dict[ServiceId, ServiceId]:
    """Map each of `specs` that follows a `replaced` service, directly or not, to the dependency that it follows."""
    followers = defaultdict[ServiceId, list[ServiceId]](list)
    for spec in specs:
        for dependency in spec.depends_on:
            if dependency.restarts:
                followers[service_id(spec.project, dependency.service)].append(spec.id)
    found: dict[ServiceId, ServiceId] = {}
    pending = sorted(replaced)
    while pending:
        leader = pending.pop()
        for follower in sorted(followers[leader]):
            if follower not in found and follower not in replaced:
                found[follower] = leader
                pending.append(follower)
    return found


def restart_dependents(
    state: ClusterState,
    at: StateRevision,
    candidates: Iterable[ServiceId],
    replaced: Collection[ServiceId],
    command: Change,
) -> dict[ServiceId, ServiceChange]:
    """Restart the `candidates` that follow a `replaced` service. They wait for it as on a first start."""
    specs = [state.services[one].spec for one in candidates if not state.services[one].is_stopped]
    changes = {}
    for service, leader in dependents_to_restart(specs, replaced).items():
        record = state.services[service]
        template = restarted_template(state, record.current.template, f"d{at}")
        cause = f"restart with {display_name(leader)}"
        changes[service] = add_revision(state, next_revision(state, record.spec, template, cause, command))
    return changes
