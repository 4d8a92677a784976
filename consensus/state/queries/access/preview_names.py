"""Decide which previews belong to a project, so that a limit on that project and its quota cover them. No I/O.

The name `shop--LABEL` belongs to `shop`. It does so before a preview has it, because secrets and builds come before
the deploy, and also afterwards. Whatever is left under that name is therefore from the same team. A name of the team's
own choice would not be safe: logs, backups and images are stored by name, and outlast every record of their project.

Any project may have such a name, though. Once it is used for anything but a preview of `shop`, it is *independent*,
and stays so for good. `handlers.access.project_limits` records that.
"""

from collections.abc import Collection
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import PROJECT_NAME, ProjectName, split_service_id

SEPARATOR: Final = "--"


def named_source(project: ProjectName) -> ProjectName:
    """Return the `shop` of `shop--LABEL`; empty for a name of another form."""
    return ProjectName(project.rpartition(SEPARATOR)[0])


def owner_of(state: ClusterState, project: ProjectName) -> ProjectName | None:
    """Return the project to whose previews the name `project` belongs, if any."""
    if state.schema < SchemaChange.TEAM_PREVIEWS or project in state.independent_projects:
        return None
    if not PROJECT_NAME.fullmatch(project):  # `shop--x/../blog` must not pass where a name becomes part of a path
        return None
    return named_source(project) or None


def is_within(state: ClusterState, limit: Collection[str], project: ProjectName) -> bool:
    """Return whether `limit`, which is empty for all projects, covers `project`."""
    return not limit or project in limit or owner_of(state, project) in limit


def with_previews(state: ClusterState, projects: Collection[ProjectName]) -> tuple[ProjectName, ...]:
    """Return `projects` and the previews that belong to them, including removed ones of which something is kept."""
    known = {*state.project_copies, *state.failover, *state.former_services}
    known.update(split_service_id(service)[0] for service in state.removed)
    previews = [name for name in sorted(known) if name not in projects and owner_of(state, name) in projects]
    return (*projects, *previews)


def preview_name_problem(
    state: ClusterState, limit: Collection[ProjectName], project: ProjectName, source: ProjectName | None
) -> str:
    """Return why someone with `limit` may not run `project` as a preview of `source`; empty if they may.

    `source` is None for a deploy or restore that asks for no preview, and so leaves `project` what it is.
    """
    if not limit or project in limit:
        return ""
    if source is None and project in state.project_copies:
        source = state.project_copies[project].source

    owner = owner_of(state, project)
    if owner in limit and source == owner:
        return ""
    if owner in limit:
        return f"{project} can only be a preview of {owner}; deploy it with `--data-from {owner}`"
    return f"no access to project {project[:80]!r}; {_name_advice(state, limit, project, source)}"


def _name_advice(
    state: ClusterState, limit: Collection[ProjectName], project: ProjectName, source: ProjectName | None
) -> str:
    if source not in limit:
        return f"allowed projects: {', '.join(limit)}"

    form = f"{source}{SEPARATOR}LABEL"
    if named_source(project) == source and project in state.independent_projects:
        return f"another project has or had that name, so name the preview {form} with another label"
    return f"name the preview {form}, such as {source}{SEPARATOR}staging, in lowercase letters, digits and hyphens"
