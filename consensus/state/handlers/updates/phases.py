"""Take an update through its phases. `node.services.updates` describes them, and does their work.

One rule matters most: data is put back only from `APPLYING`, and clients are let in only when the update has ended.
Both are decided here, in the order of the log, so no late report of a former leader can undo an acknowledged write.

The data is kept and put back by a restore of the project, its *checkpoint*. The release is deployed in the entry that
completes the checkpoint, so that nothing runs between the two.

Stopping a service removes its containers, with whatever they hold outside their volumes. So the services that the
release does not change are only *suspended*: their nodes stop the containers, and start the same ones again.
"""

from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import PutServices
from consensus.state.commands.base import Change
from consensus.state.commands.following import SkipImages
from consensus.state.commands.restores import CancelRestore
from consensus.state.commands.updates import BeginUpdate, ReportUpdate, UpdateCommand
from consensus.state.handlers.access.project_limits import check_limits
from consensus.state.handlers.audit import record_audit
from consensus.state.handlers.deploys.order import order_conflict, subjects_of
from consensus.state.handlers.deploys.revisions import set_stopped
from consensus.state.handlers.deploys.rollbacks import restore_revision
from consensus.state.handlers.deploys.variables import return_variables
from consensus.state.handlers.following import apply_following
from consensus.state.handlers.ingress.shared_domains import check_claims
from consensus.state.handlers.restores.goals import revisions_for_goals
from consensus.state.handlers.restores.phases import FAILURE_MAX, apply_restore, stop_project
from consensus.state.handlers.results_and_validation import NOTHING, CommandRejected, HandlerResult, touch_plans
from consensus.state.handlers.service_removal import remove_service
from consensus.state.handlers.services import apply_service
from consensus.state.handlers.updates.checkpoints import begin_checkpoint, keep_checkpoint, return_to_checkpoint
from consensus.state.queries.access.preview_names import named_source
from consensus.state.queries.ingress.traffic_claims import granted_projects
from consensus.state.queries.previews.status import is_in_use
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.following import new_images
from consensus.state.queries.updates.status import checkpoint_of, is_rehearsal, running_update, running_updates
from consensus.state.records.restores import ServiceGoal
from consensus.state.records.updates import UpdateRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import LogIndex, ProjectName, RequestId, ServiceId, StateRevision
from orca.model.restores.views import RestorePhase
from orca.model.units import WallMs
from orca.model.updates.findings import Findings
from orca.model.updates.progress import UpdatePhase

_SUPERSEDED: Final = "a later change of the project has taken its place"


def apply_update(state: ClusterState, at: StateRevision, command: UpdateCommand) -> HandlerResult:
    """Apply a command about the update of a project."""
    if isinstance(command, BeginUpdate):
        _begin(state, at, command)
        return NOTHING

    update = running_update(state, command.project)
    if update is None or (update.id, update.phase) != (command.update, command.phase):
        raise CommandRejected("conflict", "the update has ended or advanced meanwhile")
    transition = _Transition(state, at, command.at_ms, update)
    if command.failure:
        transition.fail(command.failure, is_release_at_fault=command.is_release_at_fault)
    else:
        transition.advance(command)
    return NOTHING


def skip_update(state: ClusterState, at: StateRevision, command: SkipImages) -> HandlerResult:
    """Cancel an update that has not touched production yet, or else refuse the pending images."""
    update = running_update(state, command.project)
    if update is None or state.schema < SchemaChange.UPDATE_CONTROLS:
        return apply_following(state, at, command)
    if update.phase.affects_production:
        raise CommandRejected("conflict", f"the update of {update.project} is past its rehearsal; wait for the outcome")

    _Transition(state, at, command.at_ms, update).fail(f"it was cancelled by {command.actor}")
    if update.is_images_only and update.project in state.followed and new_images(state, update.project):
        apply_following(state, at, command)  # or the same update would begin again
    return NOTHING


def settle_updates(state: ClusterState, at: StateRevision, at_ms: WallMs) -> None:
    """Let the running updates react to whatever a command has changed, and forget those of removed projects."""
    for project in list(state.updates):
        update = state.updates[project]
        if not update.phase.has_ended:
            _Transition(state, at, at_ms, update).settle()
        elif not services_of(state, project):
            del state.updates[project]


def abandon_updates(state: ClusterState, at: StateRevision, at_ms: WallMs) -> None:
    """End all updates in a state that may be out of date. One of them may have let clients in long ago."""
    for update in running_updates(state):
        _Transition(state, at, at_ms, update).abandon("the cluster was recovered from an earlier state meanwhile")


def deploy_release(state: ClusterState, at: StateRevision, release: PutServices) -> None:
    """Deploy the release of an update, with the checks of any deploy. Raises CommandRejected."""
    check_limits(state, release)
    check_claims(state, release)
    apply_service(state, at, release)


def _begin(state: ClusterState, at: StateRevision, command: BeginUpdate) -> None:
    project = command.project
    release = command.release
    projects = {*(entry.spec.project for entry in release.entries), *release.prune_projects}
    if projects != {project} or release.copy is not None or not services_of(state, project):
        raise CommandRejected("invalid_request", "an update changes exactly one project, which is deployed already")
    if named_source(command.preview) != project or is_in_use(state, command.preview):
        raise CommandRejected("conflict", "the rehearsal needs an unused name among the project's previews")

    # A caller may use a request ID again once it is forgotten. The earlier checkpoint must not pass for this one's.
    restore = state.restores.get(project)
    if restore is not None and restore.id == command.request_id:
        raise CommandRejected("conflict", "an earlier update had this request ID; use a new one")

    ticket = release.ticket or at
    earlier = running_update(state, project)
    if earlier is not None:
        if earlier.release is not None and earlier.release.ticket > ticket:
            raise CommandRejected("conflict", f"an update of {project} that started later is running")
        _Transition(state, at, command.at_ms, earlier).fail(_SUPERSEDED)

    state.updates.pop(project, None)  # the order of the table is that in which updates take their turns
    state.updates[project] = UpdateRecord(
        id=command.request_id,
        project=project,
        actor=command.actor,
        phase=UpdatePhase.CONTROL,
        began_at_ms=command.at_ms,
        phase_at_ms=command.at_ms,
        preview=command.preview,
        check=command.check,
        downtime_s=command.downtime_s,
        has_data=command.has_data,
        release=replace(release, ticket=ticket),
        images=command.images,
        is_images_only=command.is_images_only,
        exempt=command.exempt,
        budget_bytes=command.budget_bytes,
        allows_outgoing=command.allows_outgoing,
        unchanged=command.unchanged,
        control=command.control,
        before=_present_goals(state, project),
    )
    touch_plans(state, at)


def _present_goals(state: ClusterState, project: ProjectName) -> dict[ServiceId, ServiceGoal]:
    return {
        record.id: ServiceGoal(revision=record.current.revision, is_running=not record.is_stopped)
        for record in services_of(state, project)
    }


class _Transition:
    """Moves one running update on, within one entry of the log."""

    def __init__(self, state: ClusterState, at: StateRevision, at_ms: WallMs, update: UpdateRecord) -> None:
        assert update.release is not None, "a running update has its release"
        self._state = state
        self._at = at
        self._at_ms = at_ms
        self._update = update
        self._project = update.project
        self._release = replace(update.release, at_ms=at_ms)
        self._change = Change(request_id=RequestId(update.id), at_ms=at_ms, actor=update.actor)

    def advance(self, report: ReportUpdate) -> None:
        """Go on after the work of the present phase has succeeded."""
        if report.baseline is not None:
            self._update = replace(self._update, baseline=report.baseline)
        if report.stops or report.resumes or report.control is not None:
            self._continue_phase(report)
            return

        match self._update.phase:
            case UpdatePhase.CONTROL:
                # The release starts from stopped services in production, so it must do so in the rehearsal too.
                if is_rehearsal(self._state, self._update.preview):
                    stop_project(self._state, self._update.preview, self._at_ms)
                self._enter(UpdatePhase.REHEARSING)
            case UpdatePhase.REHEARSING:
                self._update = replace(self._update, rehearsal=report.rehearsal, rehearsal_s=report.rehearsal_s)
                self._enter(UpdatePhase.PREPARING)
            case UpdatePhase.PREPARING if self._update.has_data:
                self._update = replace(self._update, shut_at_ms=self._at_ms)
                self._enter(UpdatePhase.SHUTTING)
            case UpdatePhase.PREPARING:
                self._deploy()
            case UpdatePhase.SHUTTING:
                self._enter(UpdatePhase.KEEPING)
            case UpdatePhase.KEEPING if checkpoint_of(self._state, self._update) is None:
                self._keep_data()
            case UpdatePhase.APPLYING:
                self._open()
            case UpdatePhase.RETURNING:
                self._end_return(report.excuse)
            case _:
                raise CommandRejected("conflict", "only the checkpoint ends this phase")

    def fail(self, failure: str, *, is_release_at_fault: bool = False) -> None:
        """Take the way back from the present phase."""
        phase = self._update.phase
        self._add_failure(failure)
        if is_release_at_fault:
            self._update = replace(self._update, is_release_at_fault=True)

        if phase is UpdatePhase.KEEPING:
            self._cancel_checkpoint()
            self._enter(UpdatePhase.RETURNING)
        elif phase is UpdatePhase.APPLYING:
            self._undo()
        elif phase in {UpdatePhase.UNDOING, UpdatePhase.RETURNING}:
            self._enter(UpdatePhase.FAILED)
        else:
            self._enter(UpdatePhase.REFUSED if is_release_at_fault else UpdatePhase.ABANDONED)

    def abandon(self, failure: str) -> None:
        """End the update, and leave the data as it is."""
        self._add_failure(failure)
        self._cancel_checkpoint()
        self._enter(UpdatePhase.FAILED if self._update.is_deployed else UpdatePhase.ABANDONED)

    def settle(self) -> None:
        """React to the progress of the checkpoint, and to changes that the update has not made."""
        update = self._update
        if update.phase in {UpdatePhase.KEEPING, UpdatePhase.UNDOING}:
            self._follow_checkpoint()
        elif update.phase is UpdatePhase.APPLYING:
            # No response has waited for what the release wrote, so a new owner may lack a part of its migration.
            if update.has_data and self._ownership() != update.ownership:
                self.fail("the server with the data has restarted, or another has taken over; see `orca status`")
        elif update.phase is not UpdatePhase.RETURNING:
            if self._is_superseded():
                self.fail(_SUPERSEDED)
            elif not self._is_permitted():
                self.fail(f"{update.actor} may no longer deploy {self._project}")

    def _is_superseded(self) -> bool:
        subjects = subjects_of((entry.spec for entry in self._release.entries), (self._project,))
        if order_conflict(self._state, self._release.ticket, subjects):
            return True
        return _present_goals(self._state, self._project) != self._update.before

    def _is_permitted(self) -> bool:
        limit = granted_projects(self._state, self._update.actor)
        return limit is not None and (not limit or self._project in limit)

    def _ownership(self) -> str:
        group = self._state.failover.get(self._project)
        return "" if group is None else f"{group.id}/{group.epoch}"

    def _continue_phase(self, report: ReportUpdate) -> None:
        state = self._state
        update = self._update
        is_control = update.phase is UpdatePhase.CONTROL
        if report.stops and not is_control and checkpoint_of(state, update) is not None:
            raise CommandRejected("conflict", "only the checkpoint ends this phase")

        suspended = set(update.suspended).difference(report.resumes)
        for record in state.service_table.of_projects(update.preview if is_control else update.project):
            if record.id not in report.stops or record.is_stopped:
                continue
            if is_control or record.id in update.unchanged:
                suspended.add(record.id)
            else:
                set_stopped(state, record.id, self._at_ms, is_stopped=True)

        control = report.control or update.control
        state.updates[self._project] = replace(update, suspended=tuple(sorted(suspended)), control=control)
        touch_plans(state, self._at)

    def _keep_data(self) -> None:
        # An unchanged service that had no replica running must not get one now.
        self._update = replace(self._update, suspended=self._update.unchanged)
        self._state.updates[self._project] = self._update
        touch_plans(self._state, self._at)
        try:
            begin_checkpoint(self._state, self._project, self._update.before, self._change)
        except CommandRejected as refusal:
            self.fail(refusal.message)

    def _follow_checkpoint(self) -> None:
        restore = checkpoint_of(self._state, self._update)
        if restore is None:
            if self._update.phase is UpdatePhase.UNDOING:
                self.abandon("a restore has taken its place")
        elif not restore.phase.has_ended:
            return
        elif self._update.phase is UpdatePhase.UNDOING:
            # A checkpoint that was given up, or cannot return the services, adds that to its failure.
            problem = restore.failure.partition("\n")[2]
            if any(not record.is_stopped for record in services_of(self._state, self._project)):
                self._enter(UpdatePhase.RETURNING)
            else:
                self.fail(problem or "the services are stopped")
        elif restore.phase is RestorePhase.DONE:
            self._deploy()
        else:
            self.fail(f"the data could not be kept: {restore.failure}")

    def _cancel_checkpoint(self) -> None:
        restore = checkpoint_of(self._state, self._update)
        if restore is None and self._update.phase is UpdatePhase.KEEPING:
            for record in services_of(self._state, self._project):
                if record.is_stopped and self._update.before[record.id].is_running:
                    set_stopped(self._state, record.id, self._at_ms, is_stopped=False)
        elif restore is not None and not restore.phase.has_ended:
            cancel = CancelRestore(
                request_id=self._change.request_id,
                at_ms=self._at_ms,
                actor="the update",
                project=self._project,
                gives_up=True,
            )
            apply_restore(self._state, self._at, cancel)

    def _deploy(self) -> None:
        state = self._state
        try:
            deploy_release(state, self._at, self._release)
        except CommandRejected as refusal:
            self.fail(refusal.message)
            return
        record_audit(state, LogIndex(self._at), self._release, Outcome(revision=self._at))

        # The rehearsal has taken the place of a canary, and nobody could promote one.
        for record in services_of(state, self._project):
            if record.is_staged:
                rollout = replace(record.rollout, promoted_at_ms=self._at_ms)
                state.services[record.id] = replace(record, rollout=rollout)
        self._update = replace(self._update, is_deployed=True, ownership=self._ownership())
        self._enter(UpdatePhase.APPLYING)

    def _open(self) -> None:
        if self._update.has_data:
            keep_checkpoint(self._state, self._project, self._goals_before())
        self._enter(UpdatePhase.DONE)

    def _undo(self) -> None:
        goals = self._goals_before()
        if self._update.has_data:
            self._update = replace(self._update, suspended=self._update.unchanged)
            return_to_checkpoint(self._state, self._project, goals, self._at_ms)
            self._enter(UpdatePhase.UNDOING)
            return

        try:
            revisions = revisions_for_goals(self._state, goals)
        except CommandRejected as refusal:
            self.abandon(refusal.message)
            return
        for service, goal in goals.items():
            if goal.is_removed:
                remove_service(self._state, service, self._at_ms)
        for revision in revisions:
            restore_revision(self._state, revision, self._change, is_stopped=not goals[revision.spec.id].is_running)
        return_variables(self._state, self._project)
        self._enter(UpdatePhase.RETURNING)

    def _end_return(self, excuse: str) -> None:
        if excuse:
            self._add_failure(excuse)
            self._update = replace(self._update, is_release_at_fault=False)
        self._enter(UpdatePhase.UNDONE if self._update.is_deployed else UpdatePhase.ABANDONED)

    def _goals_before(self) -> dict[ServiceId, ServiceGoal]:
        """Return what brings the earlier release back. That removes the services which the new one has added."""
        present = _present_goals(self._state, self._project)
        removals = {service: replace(goal, is_running=False, is_removed=True) for service, goal in present.items()}
        return removals | self._update.before

    def _add_failure(self, failure: str) -> None:
        earlier = self._update.failure
        failure = failure[: 2 * FAILURE_MAX]
        self._update = replace(self._update, failure=f"{earlier}\nthen: {failure}" if earlier else failure)

    def _enter(self, phase: UpdatePhase) -> None:
        state = self._state
        had_the_turn = running_updates(state)[0].project == self._project
        update = replace(self._update, phase=phase, phase_at_ms=self._at_ms)
        if phase.has_ended:
            records = services_of(state, self._project)
            suspended = tuple(record.id for record in records if record.is_stopped and record.id in update.suspended)
            update = replace(update, release=None, baseline=Findings(), suspended=suspended)
        state.updates[self._project] = update
        self._update = update

        if phase is not UpdatePhase.REHEARSING and is_rehearsal(state, update.preview):
            preview = state.project_copies[update.preview]
            state.project_copies[update.preview] = replace(preview, expires_at_ms=update.began_at_ms)

        # The time that the next update has waited for its turn does not count against it.
        waiting = running_updates(state)
        if phase.has_ended and had_the_turn and waiting:
            state.updates[waiting[0].project] = replace(waiting[0], phase_at_ms=self._at_ms)
        touch_plans(state, self._at)
