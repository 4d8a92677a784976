"""Decide what a user of single sign-on may do. A *principal* is `group:NAME` or `email:ADDRESS`."""

from collections.abc import Iterable
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.queries.access.sso_users import present_name
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import ProjectName


class Access(NamedTuple):
    """A role and its projects. Empty `projects` means all."""

    role: ApiRole
    projects: tuple[ProjectName, ...]


def access_for(state: ClusterState, principals: Iterable[str]) -> Access | None:
    """Return the highest role that a rule grants to any of `principals`, or None if no rule matches.

    Only the rules with that role add projects. Otherwise a viewer of everything who deploys one project would become a
    deployer of everything.
    """
    matching = [rule for principal in principals if (rule := state.sso_rules.get(principal))]
    for role in (ApiRole.ADMIN, ApiRole.DEPLOYER, ApiRole.VIEWER):
        rules = [rule for rule in matching if rule.role is role]
        if not rules:
            continue
        if any(not rule.projects for rule in rules):
            return Access(role, ())
        projects = {project for rule in rules for project in rule.projects}
        return Access(role, tuple(sorted(projects)))
    return None


def access_of(state: ClusterState, user: str) -> Access | None:
    """Return what the present rules grant to `user`, given the groups of their last sign-in."""
    # Revisions, and requests that are in progress, still have the name from before a change of address.
    record = state.sso_users.get(present_name(state, user) or user)
    return None if record is None else access_for(state, record.principals)


def is_admin(state: ClusterState, user: str) -> bool:
    """Return whether the present rules make `user` an admin."""
    access = access_of(state, user)
    return access is not None and access.role is ApiRole.ADMIN


def may_deploy(state: ClusterState, user: str, projects: tuple[ProjectName, ...]) -> bool:
    """Return whether `user` may deploy all of `projects`. Empty `projects` means every project."""
    access = access_of(state, user)
    if access is None or access.role is ApiRole.VIEWER:
        return False
    if not access.projects:
        return True
    return bool(projects) and set(projects) <= set(access.projects)
