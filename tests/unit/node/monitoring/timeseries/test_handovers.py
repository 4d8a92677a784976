"""The changes in a real cluster state after which requests are judged afresh."""

from consensus.state.commands import RollbackService, ScaleService
from node.monitoring.timeseries.handovers import Handover, handovers_of
from node.services.views import revision_views
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import done
from tests.unit.consensus.scheduler.test_releases import failing

WEB, CACHE = "default/web", "default/cache"


def after_faulty_deploy(*, auto_rollback):
    project = failing("cache cache:2")
    project.put(make_spec("cache", "cache:2", deploy={"auto_rollback": auto_rollback}))
    project.settle()
    return project


def test_automatic_rollback_of_another_service_is_a_handover_until_its_rollout_ends():
    project = after_faulty_deploy(auto_rollback=True)
    record = project.record(CACHE)
    _, deploy, rollback = record.revisions
    assert handovers_of(project.state, WEB) == [
        Handover(deploy.at_ms, deploy.at_ms),
        Handover(rollback.at_ms, record.rollout.ended_at_ms),
    ]
    assert handovers_of(project.state, "other/web") == []


def test_rollback_is_a_handover_and_scaling_is_not():
    project = after_faulty_deploy(auto_rollback=False)
    done(project, RollbackService, service=CACHE, to=1)
    done(project, ScaleService, service=WEB, replicas=3)
    project.settle()
    assert len(handovers_of(project.state, WEB)) == 2
    views = revision_views(project.record(CACHE))
    assert [(view.was_rolled_out, view.is_rollback) for view in views] == [(True, True), (False, False), (True, False)]
