"""Every kind of run counts toward `overlap`."""

from functools import partial

import pytest

from node.services.cron.schedule_policy import decide, timed_out_runs
from orca.commands.run_one_off import RunOptions, run_of
from orca.model.replicas.allocation import Phase
from orca.model.spec.job_derivation import SCHEDULED, job_of
from orca.model.spec.rollout import JobSpec
from orca.model.spec.service import OverlapPolicy, ScheduleSpec
from orca.specs.cron_schedule import event_run_name, run_name
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded

KINDS = ("scheduled", "event", "manual", "hook", "other command")


class Jobs(Upgraded):
    @classmethod
    def of(cls, overlap):
        return cls.running(make_spec("job", schedule=ScheduleSpec(cron="* * * * *", overlap=overlap, timeout_s=600)))

    def submit(self, kind):
        job = self.record("default/job").spec
        spec = {
            "scheduled": job_of(job, run_name("job", self.at_ms), {SCHEDULED: "job"}),
            "event": job_of(job, event_run_name("job", self.at_ms, 1), {SCHEDULED: "job"}),
            "manual": run_of(job, "default/job", (), RunOptions(), "aaaaaa"),
            "other command": run_of(job, "jo", ("restore",), RunOptions(), "bbbbbb"),
            "hook": make_spec("web", deploy={"before": JobSpec(service="job")}),
        }[kind]
        return self.put(spec).changes[-1].service

    def advance(self, run, phase):
        self.think_all()
        self.report(self.copies(run)[0].id, phase)
        self.think_all()

    def ask(self, policy, after_s):
        return policy(self.state, self.statuses, self.record("default/job"), self.at_ms + after_s * 1000)


@pytest.mark.parametrize("kind", KINDS)
def test_any_run_blocks_the_schedule_until_it_ends(kind):
    jobs = Jobs.of(OverlapPolicy.FORBID)
    jobs.advance(run := jobs.submit(kind), Phase.RUNNING)
    assert (jobs.ask(decide, 60).start, jobs.ask(decide, 60).blocked_by) == (None, run)
    jobs.advance(run, Phase.COMPLETED)
    assert jobs.ask(decide, 60).start is not None


@pytest.mark.parametrize("kind", KINDS)
def test_replacement_and_time_limit_spare_hooks_and_other_commands(kind):
    jobs = Jobs.of(OverlapPolicy.REPLACE)
    jobs.advance(run := jobs.submit(kind), Phase.RUNNING)
    ended = () if kind in {"hook", "other command"} else (run,)
    assert jobs.ask(decide, 60).removes == ended
    timed_out = partial(timed_out_runs, redated={})
    assert not jobs.ask(timed_out, 599)
    assert tuple(one.id for one in jobs.ask(timed_out, 600)) == ended

    # After the clock is set back, the timeout begins again.
    assert not jobs.ask(timed_out, -9000)
    assert tuple(one.id for one in jobs.ask(timed_out, -8400)) == ended


def test_runs_that_are_submitted_together_take_turns_beyond_their_deadline():
    jobs = Jobs.of(OverlapPolicy.FORBID)
    waiting = {jobs.submit(kind) for kind in KINDS[:4]}
    while waiting:
        jobs.think_all()
        (run,) = (one for one in waiting if jobs.copies(one))
        jobs.advance(run, Phase.RUNNING)
        jobs.at_ms += 130_000
        jobs.think_all()
        waiting.remove(run)
        assert not any(map(jobs.copies, waiting))
        jobs.advance(run, Phase.COMPLETED)
