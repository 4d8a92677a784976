"""A standby keeps its good copy, and claims only a copy that it has."""

import json
import shutil

import pytest
import trio
from msgspec.structs import replace

from consensus.state.cluster import Outcome
from consensus.state.commands.volume_transfers import FailMove, SwitchOwner
from consensus.state.records.volume_transfers import MoveRecord
from node.app_data.volumes.transfer import changed_files
from node.app_data.volumes.transfer.file_standby_jobs import FileStandbyJobs
from orca.model.volumes.views import MovePhase
from tests.process.node.app_data.volumes.transfer.pair import Pair, assert_same
from tests.support.node.standby import STANDBY


async def first_proposal(pair, job, name):
    proposed = []
    with trio.fail_after(60):

        async def settle(command):
            proposed.append(command)
            if job is FileStandbyJobs.refresh:
                del pair.state.standbys[STANDBY.id]  # ends the job
            return Outcome(revision=1)

        pair.target.settle = settle
        await job(FileStandbyJobs(pair.target), name)
    pair.state.standbys[STANDBY.id] = STANDBY
    return proposed[0]


async def refresh(pair):
    return await first_proposal(pair, FileStandbyJobs.refresh, STANDBY.id)


async def promote(pair):
    names = {name: getattr(STANDBY, name) for name in ("volumes", "source", "source_name", "target", "target_name")}
    pair.state.volume_moves["p"] = MoveRecord(
        id="p", phase=MovePhase.SWITCHING, started_at_ms=0, changed_at_ms=0, standby=STANDBY.id, **names
    )
    return await first_proposal(pair, FileStandbyJobs.promote, "p")


@pytest.fixture
async def pair(source):
    """Has refreshed once, into copy `a`."""
    (source / "rows").write_text("100")
    pair = Pair(source)
    assert not (await refresh(pair)).failure
    return pair


def recreate(directory):
    shutil.rmtree(directory)
    directory.mkdir()


def refill(directory):
    recreate(directory)
    (directory / "rows").write_text("0")


@pytest.mark.parametrize(
    ("is_recorded", "fault"),
    [(True, recreate), (True, refill), (True, shutil.rmtree), (False, recreate), (False, shutil.rmtree)],
)
async def test_replaced_source_does_not_replace_the_copy_which_can_be_promoted(pair, is_recorded, fault):
    if is_recorded:
        await pair.record_fingerprint()
    fault(pair.source)
    for _ in "ab":
        report = await refresh(pair)
        assert ("is missing" in report.failure, report.data_at_ms is not None) == (True, True)
    for _ in ("first", "repeated after a crash"):
        assert isinstance(await promote(pair), SwitchOwner)
    assert (pair.copies.parents[1] / "data/rows").read_text() == "100"


async def test_main_volume_that_was_emptied_without_a_replica_does_not_replace_the_copy(pair):
    await pair.record_fingerprint()
    pair.state.schema = 3
    report = await refresh(pair)
    pair.state.standbys[STANDBY.id] = replace(STANDBY, data_at_ms=report.data_at_ms, main_volume=report.main_volume)
    (pair.source / "rows").unlink()
    assert "emptied" in (await refresh(pair)).failure
    assert isinstance(await promote(pair), SwitchOwner)
    assert (pair.copies.parents[1] / "data/rows").read_text() == "100"


async def test_recorded_source_that_its_application_has_emptied_is_copied(pair):
    await pair.record_fingerprint()
    (pair.source / "rows").unlink()
    assert not (await refresh(pair)).failure
    assert_same(pair.source, pair.copies / "b")


@pytest.mark.parametrize(
    "fault",
    [
        lambda copies: shutil.rmtree(copies.parent),
        lambda copies: recreate(copies / "a"),
        lambda copies: (copies / "a.seal").write_text("earlier True"),
    ],
    ids=["pruned", "recreated", "from another refresh"],
)
async def test_copy_that_is_gone_is_neither_promoted_nor_reported_and_is_made_again(pair, fault):
    fault(pair.copies)
    assert isinstance(await promote(pair), FailMove)
    pair.state.volumes["shop/data"] = replace(record := pair.state.volumes["shop/data"], homes=())
    assert (await refresh(pair)).data_at_ms is None
    pair.state.volumes["shop/data"] = record
    assert not (await refresh(pair)).failure
    assert isinstance(await promote(pair), SwitchOwner)
    assert_same(pair.source, pair.copies.parents[1] / "data")


async def test_both_copies_of_an_older_release_are_compared_in_full_once_starting_at_once(pair, monkeypatch):
    def damage(generation):
        (pair.copies / generation / "rows").write_text("bad")
        shutil.copystat(pair.source / "rows", pair.copies / generation / "rows")

    monkeypatch.setattr(changed_files, "MARGIN_MS", 0)
    await refresh(pair)
    path = pair.target.directory / "copy.json"
    manifest = json.loads(path.read_text())
    for copy in manifest.values():
        del copy["seal"]
        damage(copy["generation"])
    path.write_text(json.dumps(manifest))
    recent = replace(STANDBY, served=1, interval_ms=10**9, data_at_ms=pair.target.clock.wall())
    pair.state.standbys[STANDBY.id] = recent
    for generation in "ab":
        await refresh(pair)
        assert_same(pair.source, pair.copies / generation)
    damage("a")
    await refresh(pair)
    assert (pair.copies / "a/rows").read_text() == "bad", "later refreshes read only what has changed"
