"""A cluster whose leader follows the policy of updates, and whose checks pass unless a test fails them."""

from msgspec.structs import replace

from consensus.state.commands import PutServices, SpecEntry
from consensus.state.commands.previews import PreviewEntry
from consensus.state.commands.updates import ControlStage, ReportUpdate
from consensus.state.queries.previews.specs import confined
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.updates.status import suspended_services
from consensus.state.records.previews import PreviewRecord
from node.services.updates.beginning import begin_command, state_after
from node.services.updates.policy import Action, next_step
from orca.model.replicas.allocation import Phase
from orca.model.updates.progress import RehearsalRequest
from tests.support.consensus.desired_state import template
from tests.support.consensus.scheduler.failover_world import app
from tests.support.node.restores import KEPT, RestoreWorld

NEXT_STAGES = {
    Action.SURVEY_PRODUCTION: ControlStage.FIRST_RUN,
    Action.CHECK_FIRST_RUN: ControlStage.STOPPING,
    Action.WATCH_FILES: ControlStage.SECOND_RUN,
}


def version(number, name="web", **fields):
    return app(name, env={"VERSION": str(number)}, **fields)


class UpdateWorld(RestoreWorld):
    @property
    def update(self):
        return self.state.updates["shop"]

    def report(self, one, phase, **fields):
        """A replica of a suspended service does not run."""
        is_suspended = phase is Phase.RUNNING and self.state.allocations[one].service in suspended_services(self.state)
        if is_suspended:
            super().report(one, Phase.PENDING, is_suspended=True)
        else:
            super().report(one, phase, is_suspended=False, **fields)

    def run(self, seconds=6):
        """Suspending or resuming a replica takes no plan."""
        for name, status in list(self.statuses.items()):
            is_due = status.is_suspended != (status.service in suspended_services(self.state))
            is_live = name in self.state.allocations and status.node not in self.departed
            if is_due and is_live and status.phase in {Phase.RUNNING, Phase.PENDING}:
                self.report(name, Phase.RUNNING, is_ready=True)
        super().run(seconds)

    def begin_command(self, *specs, **fields):
        entries = tuple(SpecEntry(spec=spec, template=template(spec)) for spec in specs)
        release = PutServices(**self._stamp() | fields, entries=entries)
        return begin_command(self.situation(), release, RehearsalRequest(), self.fresh())

    def begin_update(self, *specs, **fields):
        outcome = self.apply(self.begin_command(*specs, **fields))
        assert not outcome.error, outcome.message

    def step(self):
        return next_step(self.situation(), self.update)

    def report_phase(self, **fields):
        report = ReportUpdate(at_ms=self.at_ms, project="shop", update=self.update.id, phase=self.update.phase)
        return self.apply(replace(report, **fields))

    def take_step(self):
        step = self.step()
        if step.action is Action.START_PREVIEW:
            self._deploy_preview(self.state, copy=PreviewEntry(project=self.update.preview, source="shop", sources=()))
        elif step.action is Action.UPDATE_PREVIEW:
            self._deploy_preview(state_after(self.state, self.update.release))
        elif step.action is Action.FAIL:
            assert not self.report_phase(failure=step.reason, is_release_at_fault=step.is_release_at_fault).error
        elif step.action in NEXT_STAGES:
            assert not self.report_phase(control=NEXT_STAGES[step.action]).error
        elif step.action is not Action.WAIT:
            assert not self.report_phase(stops=step.stops, resumes=step.resumes).error
        elif "shop" in self.state.restores and self.restore.must_keep_failed_update:
            assert not self.report_work(kept=self.restore.pending).error
        elif "shop" in self.state.restores and self.restore.pending:
            assert not self.report_work([replace(source, snapshot=KEPT) for source in self.restore.pending]).error
        self.run(2)
        return step

    def go_to(self, phase):
        """Return the steps that lead to `phase`."""
        steps = []
        while self.update.phase is not phase:
            assert len(steps) < 50, steps[-1]
            assert not self.update.phase.has_ended, self.update
            steps.append(self.take_step())
        return steps

    def _deploy_preview(self, state, **fields):
        specs = [replace(record.spec, project=self.update.preview, routes=()) for record in services_of(state, "shop")]
        outcome = self.put(*(confined(spec, PreviewRecord(source="shop")) for spec in specs), **fields)
        assert not outcome.error, outcome.message

    def running_code(self):
        """Return the `VERSION` of each service that runs in production."""
        replicas = [replica for replica in self.state.allocations.values() if replica.desired.value == "running"]
        suspended = {name for name, status in self.statuses.items() if status.is_suspended}
        specs = [self.state.spec_of(replica) for replica in replicas if replica.id not in suspended]
        return {spec.name: spec.env.get("VERSION") for spec in specs if spec.project == "shop"}
