"""The permission that each route declares, and its check. No I/O.

Roles are nested: an admin may do what a deployer may, and a deployer what a viewer may. A token limited to projects
gets filtered lists, and is denied anything that names another project or affects the whole cluster.
"""

import enum
from collections.abc import Mapping
from typing import Final

import msgspec

from node.api.caller import Caller
from node.api.query_param_types import ProjectQuery, ProjectReadQuery
from orca.errors import ForbiddenError, UnauthorizedError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import ProjectName, ServiceId, split_service_id

_ROLE_NAMES: Final = {ApiRole.VIEWER: "a viewer", ApiRole.DEPLOYER: "a deployer", ApiRole.ADMIN: "an admin"}
VIEWER, DEPLOYER, ADMIN = ApiRole.VIEWER, ApiRole.DEPLOYER, ApiRole.ADMIN


class Scope(enum.Enum):
    """The limit that a route puts on a project-limited token: how the projects of a request are determined.

    - `SHARED`: none; the response is the same for every caller.
    - `CLUSTER`: all projects, so a project-limited token is denied.
    - `PATH`: the project in the path.
    - `LIST`: the response is filtered to the caller's projects; a project or service in the query must be among them.
    - `LOOKUP`: the project of the named replica, silence or webhook, which the handler looks up.
    - `SPECS`: those of the specs, secrets or alerts in the request, which the handler checks before storing anything.
    """

    SHARED = "shared"
    CLUSTER = "cluster"
    PATH = "path"
    LIST = "list"
    LOOKUP = "copy"  # as released in the OpenAPI document
    SPECS = "specs"


class Permission(msgspec.Struct, frozen=True):
    """The role that a route needs, and its limit for project-limited tokens.

    A role of None opens the route to anyone who can connect. `scope` has no default, so that no route is open to
    limited tokens by omission.

    `action` names a change in the audit log and is empty for reads. `is_audited_here` marks a change that produces no
    Raft command, so the API writes the audit entry itself. A change that `is_about_node` acts on the node that
    receives it, so it is refused at the dashboard's domain, which leads to any node.
    """

    role: ApiRole | None
    scope: Scope
    action: str = ""
    is_audited_here: bool = False
    is_about_node: bool = False


PUBLIC: Final = Permission(None, Scope.SHARED)


def authorize(caller: Caller, permission: Permission, path: Mapping[str, str], query: msgspec.Struct) -> None:
    """Raise ForbiddenError unless `caller` may make this call."""
    if permission.role is None:
        return
    if caller.role is None:
        raise UnauthorizedError("an API token is required")
    if not caller.has_role(permission.role):
        raise ForbiddenError(
            f"permission denied: {caller.actor} is {_ROLE_NAMES[caller.role]}, but this requires "
            f"{_ROLE_NAMES[permission.role]}"
        )
    if not caller.projects:
        return
    if caller.only_project is not None:  # the filter of a forwarded request must not widen the access either
        caller.check_project(caller.only_project)
    if permission.scope is Scope.CLUSTER:
        raise ForbiddenError(
            f"permission denied: {caller.actor} is limited to {', '.join(caller.projects)}, but this requires "
            "access to all projects"
        )
    for project in projects_named(permission, path, query):
        caller.check_project(project)


def narrowed_caller(caller: Caller, query: msgspec.Struct) -> Caller:
    """Limit `caller` to the project in the query of a list, so that the filter for limited tokens applies."""
    if not isinstance(query, ProjectQuery | ProjectReadQuery) or query.project is None:
        return caller
    caller.check_project(query.project)  # a filter must never widen the access
    return msgspec.structs.replace(caller, projects=caller.projects or (query.project,), only_project=query.project)


def projects_named(permission: Permission, path: Mapping[str, str], query: msgspec.Struct) -> tuple[ProjectName, ...]:
    """Return the projects named in the path and query."""
    if permission.scope is Scope.PATH:
        return (ProjectName(path["project"]),)
    if permission.scope not in {Scope.LIST, Scope.SPECS}:
        return ()
    project: ProjectName | None = getattr(query, "project", None)
    services: ServiceId | tuple[ServiceId, ...] | None = getattr(query, "service", None)
    named = () if services is None else (services,) if isinstance(services, str) else services
    found = [split_service_id(service)[0] for service in named]
    return (*found, project) if project is not None else tuple(found)


def subject_of(path: Mapping[str, str], query: msgspec.Struct) -> str:
    """Return the resource named in the path or query, for the audit log."""
    if "project" in path and "name" in path:
        return f"{path['project']}/{path['name']}"
    named = getattr(query, "service", None) or getattr(query, "project", None) or getattr(query, "tag", None)
    return " ".join(path.values()) or (named if isinstance(named, str) else "")
