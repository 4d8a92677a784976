"""A running restore is visible, and the release that it has undone does not come back unnoticed."""

import pytest

from consensus.state.commands.services_and_plans import RollbackProject
from node.monitoring.doctor.project_checks import project_findings
from node.services.restores import undone_warnings
from node.services.restores.undone_warnings import undone_by_deploy
from orca.cli.output.response_tables import service_state
from orca.commands.ps import replicas_of
from tests.support.consensus.desired_state import template
from tests.support.consensus.scheduler.failover_world import app
from tests.unit.node.services.restores.test_earlier_release import ROUTE, renamed
from tests.unit.node.services.restores.test_restores import released, web


@pytest.fixture(autouse=True)
def templates_of_the_world(monkeypatch):
    monkeypatch.setattr(undone_warnings, "template_for", lambda _record, spec: template(spec))


def notices(world):
    reply = world.services()
    listed = replicas_of(reply.services, reply.observation, with_ended=False)
    states = {service_state(service).text for service in reply.services}
    return states, listed.restores, [finding.message for finding in project_findings(world.state)]


async def test_a_restore_shows_in_the_services_the_replicas_and_the_findings_until_it_ends():
    world = released()
    await world.begin(before_release=0)
    world.report_work()
    text = "shop is being restored: replacing the data; see `orca restore shop --list`"
    assert notices(world) == ({"restoring"}, (text,), [text])
    world.report_work()
    assert notices(world) == ({"healthy"}, (), [])


async def test_only_the_undone_code_is_warned_of_and_only_while_it_is_undone():
    world = released()

    def warned_versions():
        return [version for version in "123" if undone_by_deploy(world.state, [web(version), app("db", "db")])]

    assert warned_versions() == []
    for request, expected in (({"before_release": 0}, ["2"]), ({"is_undo": True}, []), ({"is_undo": True}, ["2"])):
        await world.complete(**request)
        assert warned_versions() == expected
    assert "the code of deploy 2 (shop/web)" in undone_by_deploy(world.state, [web("2")])[0]


async def test_the_undone_code_is_still_warned_of_after_one_volume_was_restored():
    world = released()
    await world.complete(before_release=0)
    await world.complete(at_ms=world.snapshots[-1], volume="data")
    assert undone_by_deploy(world.state, [web("2")])


async def test_the_undone_code_is_recognized_after_its_service_was_removed():
    world = renamed()
    await world.complete(before_release=0)
    assert undone_by_deploy(world.state, [web("2", name="app", routes=ROUTE)])


async def test_the_rollbacks_to_the_undone_code_are_listed_until_one_is_made():
    world = released()
    await world.complete(before_release=0)
    risks = (await world.operations.show("shop")).risky_rollbacks
    assert {(risk.service, risk.revision) for risk in risks} == {(None, None), ("shop/web", None), ("shop/web", 2)}
    world.order(RollbackProject, project="shop", release=3)
    assert (await world.operations.show("shop")).risky_rollbacks == ()
