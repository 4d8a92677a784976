"""A revision says whether a deploy or a rollback made it, also if it was stored before schema 5."""

import pytest
from msgspec.structs import replace

from tests.support.node.restores import RestoreWorld
from tests.unit.node.services.restores.test_restores import web


@pytest.mark.parametrize("schema", [4, 5])
def test_deploys_and_rollbacks_are_told_from_other_changes(schema):
    world = RestoreWorld.running(web("1"), schema=schema)
    world.put(web("2"))
    world.roll_back("shop/web", 1)
    world.restart("shop/web")

    revisions = world.state.services["shop/web"].revisions
    assert [revision.is_deploy for revision in revisions] == [True, True, False, False]
    assert [revision.is_rollback for revision in revisions] == [False, False, True, False]
    assert {revision.kind is None for revision in revisions} == {schema == 4}


@pytest.mark.parametrize(
    ("cause", "is_rollback"), [("automatic rollback to 1", True), ("rollback to 1", True), ("secret rollback", False)]
)
def test_a_revision_without_a_kind_is_judged_by_its_whole_cause(cause, is_rollback):
    revision = RestoreWorld.running(web("1")).state.services["shop/web"].current
    assert replace(revision, kind=None, cause=cause).is_rollback == is_rollback
