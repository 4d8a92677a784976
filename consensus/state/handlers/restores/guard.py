"""Keep other commands from changing a project while it is being restored or updated."""

from collections.abc import Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    Command,
    PutServices,
    RemoveService,
    RestartService,
    RollbackService,
    ScaleService,
    StartService,
    StopService,
)
from consensus.state.commands.restores import RestoreProject
from consensus.state.commands.services_and_plans import RemoveServices, RollbackProject
from consensus.state.commands.updates import BeginUpdate
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.backups import running_restore
from consensus.state.queries.restores.former_services import former_services_of
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import running_update, running_updates
from orca.model.ids import ProjectName
from orca.model.network.shared_networks import network_members
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec


def check_not_restoring(state: ClusterState, command: Command) -> None:
    """Reject a change to the services of a project that is being restored. A new preview can still be removed."""
    for project in _changed_projects(state, command) if state.restores else ():
        restore = running_restore(state, project)
        if restore is not None and not (restore.is_copy and isinstance(command, RemoveService | RemoveServices)):
            raise CommandRejected(
                "conflict", f"{project} is being restored; wait for that, or run `orca restore {project} --cancel`"
            )


def check_not_updating(state: ClusterState, command: Command) -> None:
    """Reject a change to a project whose update is being applied or undone."""
    if not state.updates:
        return
    projects = _changed_projects(state, command)
    if isinstance(command, RemoveVolume):
        projects.append(ProjectName(command.volume.partition("/")[0]))
    # A restore is the way out of an undo that is stuck. While any other is running, its own handler rejects it.
    if isinstance(command, RestoreProject) and running_restore(state, command.project) is None:
        projects.append(command.project)

    for project in projects:
        update = running_update(state, project)
        if update is not None and update.phase.affects_production:
            raise CommandRejected(
                "conflict", f"{project} is being updated; try again once `orca updates` shows the end"
            )
    if isinstance(command, PutServices):
        _check_no_new_callers(state, [entry.spec for entry in command.entries])


def _check_no_new_callers(state: ClusterState, specs: Sequence[ServiceSpec]) -> None:
    """Calls on a shared network do not wait for an update, so their writes could be undone."""
    for update in running_updates(state):
        if update.is_shut:
            revisions = [*update.pending_revisions, *(record.current for record in services_of(state, update.project))]
            networks = network_members(revision.spec for revision in revisions)
            for network in sorted(networks.keys() & network_members(specs).keys()):
                raise CommandRejected("conflict", f"a project on network {network} is being updated; try again later")


def settle_restores(state: ClusterState, command: Command) -> None:
    """Forget what no longer applies after services were removed. Their volumes may stay, and so does replaced data."""
    if not state.restores or not isinstance(command, PutServices | RemoveService | RemoveServices):
        return
    for project, restore in list(state.restores.items()):
        known = {former.id for former in former_services_of(state, project)} | state.services.keys()
        replaced = tuple(
            replace(data, services={name: goal for name, goal in data.services.items() if name in known})
            for data in restore.replaced
            if command.earliest_ms < data.until_ms
        )
        # The restore of a removed project has no services until it ends.
        is_bringing_back = not (restore.phase.has_ended or restore.is_copy)
        if not replaced and not services_of(state, project) and not is_bringing_back:
            del state.restores[project]
        elif replaced != restore.replaced:
            state.restores[project] = replace(restore, replaced=replaced)


def _changed_projects(state: ClusterState, command: Command) -> list[ProjectName]:
    match command:
        case PutServices():
            return [*(entry.spec.project for entry in command.entries), *command.prune_projects]
        case RollbackProject() | BeginUpdate():
            return [command.project]
        case RemoveServices():
            specs = (state.services[service].spec for service in command.services if service in state.services)
            return [*(spec.project for spec in specs if not is_run(spec)), *filter(None, [command.project])]
        case StartService() | StopService() | RestartService() | RollbackService() | ScaleService() | RemoveService():
            record = state.services.get(command.service)
            is_cleanup = isinstance(command, StopService | RemoveService) and record is not None and is_run(record.spec)
            return [] if record is None or is_cleanup else [record.spec.project]
        case _:
            return []
