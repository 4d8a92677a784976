"""Handle shared domains and that of the dashboard, and reject changes that take a domain or port from its holder."""

from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, DomainCommand, PutServices, RollbackService, ShareDomain
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.commands.shared_domains import SetDashboardDomain
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
)
from consensus.state.queries.ingress.traffic_claims import claim_conflict, dashboard_rival, held_specs, limited_projects
from consensus.state.queries.services.releases import restored_revisions
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import StateRevision

DOMAINS_MAX: Final = 5_000
PROJECTS_MAX: Final = 1_000


def apply_domain(state: ClusterState, at: StateRevision, command: DomainCommand) -> HandlerResult:
    """Share or unshare a domain, or give it to the dashboard."""
    if isinstance(command, SetDashboardDomain):
        return _set_dashboard_domain(state, at, command.dashboard_domain)

    check_text("the domain", command.pattern)
    for project in command.projects:
        check_text("a project", project)
    before, named = set(state.shared_domains.get(command.pattern, ())), set(command.projects)
    if isinstance(command, ShareDomain):
        after = before | named
        if not named or len(after) > PROJECTS_MAX:
            raise CommandRejected("invalid_request", f"a domain must be shared with 1 to {PROJECTS_MAX} projects")
        if not before:
            check_capacity("shared domains", len(state.shared_domains), DOMAINS_MAX, "unshare some")
    elif not before or not named <= before:
        whom = f" with {min(named - before)}" if named else ""
        raise CommandRejected("not_found", f"{command.pattern} is not shared{whom}; see `orca domain ls`")
    else:
        after = before - named if named else set()
    if after:
        state.shared_domains[command.pattern] = tuple(sorted(after))
    else:
        del state.shared_domains[command.pattern]
    touch(state, at)
    return NOTHING


def _set_dashboard_domain(state: ClusterState, at: StateRevision, domain: str) -> HandlerResult:
    check_text("the domain", domain, may_be_empty=True)
    if not domain and not state.settings.dashboard_domain:
        raise CommandRejected("not_found", "the dashboard has no domain")
    if rival := dashboard_rival(held_specs(state), domain):
        raise CommandRejected("conflict", f"{rival}; the dashboard needs a domain of its own")

    state.settings = replace(state.settings, dashboard_domain=domain)
    touch(state, at)
    return NOTHING


def check_claims(state: ClusterState, command: Command) -> None:
    """Reject a deploy or rollback that takes what its actor may not take. The log's order decides a race."""
    if state.schema < SchemaChange.DOMAIN_CLAIMS:
        return
    if not isinstance(command, PutServices | RollbackService | RollbackProject):
        return
    if isinstance(command, PutServices):
        specs = [entry.spec for entry in command.entries]
    elif isinstance(command, RollbackProject):
        specs = [revision.spec for revision in restored_revisions(state, command.project, command.release)]
    else:
        record = state.services.get(command.service)
        target = None if record is None else record.find(command.to)
        specs = [] if target is None else [target.spec]
    if reason := claim_conflict(state, specs, limited_projects(state, command.actor, specs)):
        raise CommandRejected("forbidden", reason)
