"""On the leader, perform the steps that `policy` chooses, and report each phase to the log."""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import structlog
import trio
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands.updates import ControlStage, ReportUpdate
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import running_updates
from consensus.state.records.updates import UpdateRecord
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from node.services.updates import comparison, policy
from node.services.updates.beginning import state_after
from node.services.updates.checks import Checks
from node.services.updates.limits import Activity, limit_advice
from node.services.updates.lost_rows import late_excuse, lost_rows, with_passing_rows, with_routine_tables
from node.services.updates.policy import Action, Step
from node.services.updates.postgres_images import failed_server_advice
from node.services.updates.rehearsal import Rehearsal
from orca.errors import OrcaError
from orca.model.failover.settings import WriteHold
from orca.model.ids import ProjectName, ServiceId, service_id
from orca.model.spec.service import ServiceSpec
from orca.model.updates.findings import Findings
from orca.model.updates.progress import UpdatePhase

_log = structlog.get_logger("orca.updates")
POLL_S: Final = 0.2
RETRY_S: Final = 1.0
STAYS_UP_S: Final = 5.0
"""How long a new release must work. An app without a health check is ready before it has read its data."""
SAMPLE_S: Final = 10.0
SETTLE_S: Final = 2.0
_SETTLE_ROUNDS_MAX: Final = 3
_SHOWN_LINES: Final = 6
_IN_PREVIEW: Final = frozenset({UpdatePhase.CONTROL, UpdatePhase.REHEARSING})
_EXEMPT_ADVICE: Final = "If the app can do without that data, name it in `--exempt` or `updates.exempt`"


class _ChecksFailed(Exception):  # noqa: N818 - it is an outcome, which never leaves this module
    """The findings are worse than their baseline."""


class _DataAtRisk(_ChecksFailed):
    """The release loses or damages data, which no limit of its rehearsal excuses."""


class _Stalled(_ChecksFailed):
    """The rehearsal shows no progress."""


@dataclass(kw_only=True)
class UpdateDriver:
    """Runs one update at a time.

    `confirm_shut` returns once every ingress makes a project's clients wait, and `confirm` once a standby has its data.
    """

    replica: ReplicaDriver
    proposer: Proposer
    changed: Wakeup
    checks: Checks
    rehearsal: Rehearsal
    confirm_shut: Callable[[ProjectName], Awaitable[None]]
    confirm: Callable[[WriteHold], Awaitable[None]]
    _activity: Activity | None = field(default=None, init=False)

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            heard = self.changed.count
            work = self._due_work()
            if work is None:
                await self.changed.wait(heard, RETRY_S if running_updates(self.replica.state) else math.inf)
                continue

            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._work, *work)
                while self._due_work() == work:  # noqa: ASYNC110 - it depends on the time and on many statuses
                    await trio.sleep(POLL_S)
                nursery.cancel_scope.cancel()

    def _due_work(self) -> tuple[UpdateRecord, Step] | None:
        updates = running_updates(self.replica.state) if self.replica.is_leader else []
        return (updates[0], policy.next_step(self.replica.situation(), updates[0])) if updates else None

    async def _work(self, update: UpdateRecord, step: Step) -> None:
        """Perform `step` until it is cancelled, which happens once it has had its effect."""
        _log.info("update", project=update.project, phase=update.phase.value, step=step.action.name, reason=step.reason)
        failing_since = math.inf
        while step.action is not Action.WAIT or (update.phase in _IN_PREVIEW and step.service is not None):
            try:
                # A new leader's state may still show a phase that is long over.
                await self.replica.read_barrier()
                if self._due_work() == (update, step):
                    await self._perform(update, step)
            except _ChecksFailed as failure:
                await self._fail_checks(update, step, failure)
            except OrcaError as error:
                _log.info("a step of an update failed", project=update.project, reason=error.message)
                failing_since = min(failing_since, trio.current_time())
                if not policy.may_retry(step, error, trio.current_time() - failing_since):
                    details = (problem.message for problem in error.problems)
                    await self._report(update, failure="; ".join((error.message, *details)))
            await trio.sleep(RETRY_S)

    async def _perform(self, update: UpdateRecord, step: Step) -> None:  # noqa: C901 - one case for each action
        match step.action:
            case Action.FAIL:
                await self._fail(update, step)
            case Action.WAIT:
                await self._require_progress(update, step.reason)
            case Action.SURVEY_PRODUCTION:
                await self._survey_production(update)
            case Action.CHECK_FIRST_RUN:
                await self._check_first_run(update)
            case Action.WATCH_FILES:
                await self.checks.watch_files(update)
                await self._report(update, control=ControlStage.SECOND_RUN)
            case Action.START_PREVIEW:
                await self.checks.prepare(update, is_for_preview=True)
                await self.rehearsal.deploy(update, self.replica.state)
            case Action.RECORD_BASELINE:
                await self._record_baseline(update)
            case Action.UPDATE_PREVIEW:
                await self.checks.watch_files(update)
                await self.rehearsal.deploy(update, self._state_with_release(update))
            case Action.CHECK_PREVIEW:
                await self._check_preview(update)
            case Action.FETCH_IMAGES:
                await self.checks.prepare(update, is_for_preview=False)
                await self._report(update)
            case Action.CONFIRM_SHUT:
                await self._confirm_shut(update)
            case Action.STOP_SERVICES | Action.RESUME_SERVICES | Action.KEEP_DATA:
                await self._report(update, stops=step.stops, resumes=step.resumes)
            case Action.CHECK_PRODUCTION:
                await self._check_production(update)

    async def _fail_checks(self, update: UpdateRecord, step: Step, failure: _ChecksFailed) -> None:
        is_at_fault = policy.blames_release(self.replica.situation(), update) and not isinstance(failure, _Stalled)
        reason = policy.control_failure(str(failure)) if update.phase is UpdatePhase.CONTROL else str(failure)
        if isinstance(failure, _DataAtRisk):
            await self._report(update, failure=reason, is_release_at_fault=is_at_fault)
        else:
            await self._fail(update, Step(Action.FAIL, reason, step.service, is_at_fault))

    async def _fail(self, update: UpdateRecord, step: Step) -> None:
        log: list[str] = []
        for service in self._suspects(update, step):
            log += await self.checks.last_lines(service)

        advice = ""
        if update.phase in _IN_PREVIEW:
            advice = limit_advice(self.replica.situation(), update, "\n".join((step.reason, *log)))
        lines = [f"{step.reason}. {advice}" if advice else step.reason]
        if step.service is not None:
            lines += failed_server_advice(update, step.service)
            lines += (f"  | {line}" for line in log[-_SHOWN_LINES:])
        is_release_at_fault = step.is_release_at_fault and not advice
        await self._report(update, failure="\n".join(lines), is_release_at_fault=is_release_at_fault)

    def _suspects(self, update: UpdateRecord, step: Step) -> list[ServiceId]:
        """Return the services whose logs may explain a failure. A page may fail because of any that has changed."""
        if step.service is not None:
            return [step.service]
        records = services_of(self.replica.state, update.preview) if update.phase in _IN_PREVIEW else ()
        return [record.id for record in records if service_id(update.project, record.spec.name) not in update.unchanged]

    async def _survey_production(self, update: UpdateRecord) -> None:
        """Note which tables have rows before they are copied, to see which of them the control empties."""
        specs = _running_specs(self.replica.state, update.project)
        databases = await self.checks.read_databases(update.project, specs)
        await self._report(update, baseline=Findings(databases=databases), control=ControlStage.FIRST_RUN)

    async def _check_control(self, update: UpdateRecord) -> Findings:
        """Return the findings once the copy works like production. Otherwise a release that breaks it would pass."""
        specs = _running_specs(self.replica.state, update.project)
        production = await self.checks.inspect(update, update.project, specs)
        findings = await self._wait_for_baseline(replace(update, baseline=production), update.preview, specs)
        return replace(findings, pages=production.pages | findings.pages)

    async def _check_first_run(self, update: UpdateRecord) -> None:
        findings = await self._check_control(update)
        databases = with_routine_tables(update.baseline, findings.databases, has_restarted=False)
        await self._report(update, baseline=Findings(databases=databases), control=ControlStage.STOPPING)

    async def _record_baseline(self, update: UpdateRecord) -> None:
        findings = await self._check_control(update)
        await self.checks.unused_data(update)

        specs = _running_specs(self.replica.state, update.project)
        databases = await self.checks.read_databases(update.preview, specs, verifies=True)
        databases = with_routine_tables(update.baseline, databases, has_restarted=True)
        await self._report(update, baseline=replace(findings, databases=databases))

    async def _check_preview(self, update: UpdateRecord) -> None:
        specs = _running_specs(self._state_with_release(update), update.project)
        findings = await self._wait_for_baseline(update, update.preview, specs)
        duration_s = max(0.0, (self.proposer.clock.wall() - update.phase_at_ms) / 1000)

        findings = replace(findings, databases=await self.checks.read_databases(update.preview, specs, verifies=True))
        for problem in comparison.unfit_databases(update.baseline, findings):
            raise _DataAtRisk(problem)
        await self._report(
            update,
            rehearsal=comparison.describe_rehearsal(update.baseline, findings, duration_s),
            rehearsal_s=duration_s,
            failure=policy.downtime_problem(update, duration_s),
        )

    async def _confirm_shut(self, update: UpdateRecord) -> None:
        """Production has changed since it was copied, so the release is compared with what it has now."""
        await self.confirm_shut(update.project)
        specs = _running_specs(self.replica.state, update.project)
        present = await self.checks.read_databases(update.project, specs)

        # A worker may still be emptying a queue, and the new release would be blamed for finishing that.
        earlier = update.baseline.databases
        readings = []
        for _ in range(_SETTLE_ROUNDS_MAX):
            if all(name in earlier and database.rows == earlier[name].rows for name, database in present.items()):
                break
            await trio.sleep(SETTLE_S)
            readings.append(present)
            earlier = present
            present = await self.checks.read_databases(update.project, specs)

        databases = comparison.refreshed_databases(update.baseline, present)
        if update.control is not None:
            databases = with_passing_rows(databases, readings)
        await self._report(update, baseline=replace(update.baseline, databases=databases))

    async def _check_production(self, update: UpdateRecord) -> None:
        specs = _running_specs(self.replica.state, update.project)
        findings = await self._wait_for_baseline(update, update.project, specs)

        # Otherwise a takeover could leave the new release with the data from before its migration.
        group = self.replica.state.failover.get(update.project)
        if update.phase is UpdatePhase.APPLYING and group is not None and group.hold is not None:
            await self.confirm(group.hold)
        await self._report(update, excuse=late_excuse(update, findings))

    async def _wait_for_baseline(
        self, update: UpdateRecord, project: ProjectName, specs: Sequence[ServiceSpec]
    ) -> Findings:
        """Return the findings in `project` once they are as good as the baseline. Raises _ChecksFailed."""
        baseline = update.baseline
        ready_at = trio.current_time()
        is_new_release = update.phase in {UpdatePhase.REHEARSING, UpdatePhase.APPLYING}
        if is_new_release or (update.phase, update.control) == (UpdatePhase.CONTROL, ControlStage.SECOND_RUN):
            await trio.sleep(STAYS_UP_S)

        # The present release has no migration to wait for, and may be waiting for the outside in vain.
        give_up_at = trio.current_time() + update.downtime_s if update.phase is UpdatePhase.CONTROL else math.inf
        while True:
            findings = await self.checks.inspect(update, project, specs)
            problems = list(comparison.page_regressions(baseline, findings))
            problems += comparison.missing_databases(baseline, findings, [spec.name for spec in specs])
            for problem in comparison.unfit_databases(baseline, findings):
                raise _DataAtRisk(problem)
            losses = list(lost_rows(baseline, findings, update.exempt)) if is_new_release else []
            if update.phase is UpdatePhase.REHEARSING and not problems:
                losses += await self.checks.unused_data(update)
            if not problems and not losses:
                return findings

            if comparison.is_starting(baseline, findings):
                await self._require_progress(update, "; ".join(problems))
                ready_at = trio.current_time()
            else:
                give_up_at = min(give_up_at, ready_at + policy.patience_s(update))
            if trio.current_time() > give_up_at:
                if losses:
                    raise _DataAtRisk(f"{'; '.join((*problems, *losses))}. {_EXEMPT_ADVICE}")
                raise _ChecksFailed("; ".join(problems))
            await trio.sleep(RETRY_S)

    async def _require_progress(self, update: UpdateRecord, problem: str) -> None:
        """Raise _Stalled if the preview has `problem`, and has been idle for long. Other updates may be waiting."""
        if update.phase not in _IN_PREVIEW:
            return
        if self._activity is None or self._activity.stage != (update.id, update.phase, update.control):
            self._activity = Activity(update, trio.current_time())
        activity = self._activity
        if trio.current_time() >= activity.sampled_at + SAMPLE_S:
            cpu_times = await self.checks.cpu_times(update)
            if verdict := activity.add_sample(cpu_times, trio.current_time()):
                raise _Stalled(f"{problem}, and {verdict}")

    def _state_with_release(self, update: UpdateRecord) -> ClusterState:
        assert update.release is not None, "a running update has its release"
        return state_after(self.replica.state, replace(update.release, at_ms=self.proposer.clock.wall()))

    async def _report(self, update: UpdateRecord, **outcome: Any) -> None:
        now_ms = self.proposer.clock.wall()
        report = ReportUpdate(at_ms=now_ms, project=update.project, update=update.id, phase=update.phase, **outcome)
        with suppress(OrcaError):  # this leader or the next one repeats the step
            await self.proposer.commit(report)


def _running_specs(state: ClusterState, project: ProjectName) -> list[ServiceSpec]:
    return [record.spec for record in services_of(state, project) if not record.is_stopped]
