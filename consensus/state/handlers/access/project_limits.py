"""Validate project limits, and keep the names of previews apart from other projects; see `preview_names`."""

from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, ConfirmVolume, CreateApiToken, PutServices
from consensus.state.commands.restores import RestoreProject
from consensus.state.commands.sso import PutSsoRule
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.access.preview_names import SEPARATOR, named_source, owner_of, preview_name_problem
from consensus.state.queries.ingress.traffic_claims import granted_projects
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ProjectName, project_name_problem


def check_limits(state: ClusterState, command: Command) -> None:
    """Reject a limit that could match nothing, and a limited actor's use of a preview's name for anything else."""
    if state.schema < SchemaChange.TEAM_PREVIEWS:
        return
    for project in _new_limit(command):
        _check_name(project)
    if not isinstance(command, PutServices | RestoreProject):
        return

    # The API has checked a deploy, but its preview may have expired since. It would then run without its restrictions.
    entry = command.copy if isinstance(command, PutServices) else None
    source = None if entry is None else entry.source
    for project in filter(named_source, _started_projects(command)):
        limit = granted_projects(state, command.actor)
        if limit is None:  # an actor that is gone may do no more than the team
            limit = (owner_of(state, project) or project,)
        if problem := preview_name_problem(state, limit, project, source):
            raise CommandRejected("forbidden", f"permission denied: {problem}")


def _check_name(project: ProjectName) -> None:
    if any(character in project for character in "*?["):
        raise CommandRejected(
            "invalid_request",
            f"invalid project {project[:80]!r}: a limit takes no patterns; name each project, or none for all. A limit "
            f"on shop also covers its previews that are named shop{SEPARATOR}LABEL, such as shop{SEPARATOR}pr-7",
        )
    if problem := project_name_problem(project):
        raise CommandRejected("invalid_request", problem)


def record_independent_projects(state: ClusterState, command: Command) -> None:
    """Take a name away from a project's previews if `command`, which has been applied, gave it another use."""
    used = _started_projects(command)
    if isinstance(command, ConfirmVolume) and command.volume in state.volumes:  # a restore can precede the first deploy
        used.append(ProjectName(command.volume.partition("/")[0]))
    for project in used:
        owner = owner_of(state, project)
        preview = state.project_copies.get(project)
        if owner is not None and (preview is None or preview.source != owner):
            state.independent_projects[project] = command.at_ms

    # Another team that is given the name may set its secrets long before it deploys.
    limit = _new_limit(command)
    for project in limit:
        owner = owner_of(state, project)
        if owner is not None and owner not in limit and project not in state.project_copies:
            state.independent_projects[project] = command.at_ms


def _new_limit(command: Command) -> tuple[ProjectName, ...]:
    if isinstance(command, CreateApiToken):
        return command.projects
    return command.rule.projects if isinstance(command, PutSsoRule) else ()


def _started_projects(command: Command) -> list[ProjectName]:
    """Return the projects in which `command` can create services."""
    if isinstance(command, PutServices):
        return sorted({entry.spec.project for entry in command.entries})
    return [command.project] if isinstance(command, RestoreProject) else []
