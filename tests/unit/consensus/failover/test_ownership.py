"""The next state of a group's ownership, given its members' reports."""

import pytest

from consensus.failover.ownership import PATIENCE_MS, SILENCE_MS, Evidence, advance, in_quorum, with_settings
from consensus.state.records.failover import FailoverPhase
from orca.model.failover.reports import CopyFault, CopyReport, SnapshotId
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import Priority
from tests.unit.consensus.failover.groups import EPOCH, VERSION, group

SERVING, STEPPING_DOWN, ELECTING = FailoverPhase.SERVING, FailoverPhase.STEPPING_DOWN, FailoverPhase.ELECTING
NOW_MS = 100_000


def copy(**fields):
    return {"version": VERSION, "has_data": True, **fields}


def final(number, **fields):
    return copy(final=SnapshotId(EPOCH, number), **fields)


def step(before, **copies):
    """Advance a group whose owner has failed unless it is among the `copies`."""
    reports = {node: CopyReport(**{"group": "g1", "mount": f"mount-{node}", **one}) for node, one in copies.items()}
    return advance(before, Evidence(reports=reports, now_ms=NOW_MS, owner_failed_at_ms=None if "a" in copies else 1))


@pytest.mark.parametrize(
    ("before", "copies", "phase"),
    [
        (group(), {"b": copy(), "c": copy()}, ELECTING),
        (group(), {"b": copy()}, SERVING),
        (group(), {"b": copy(), "c": copy(has_data=False)}, SERVING),
        (group(), {"b": copy(), "c": copy(fault=CopyFault.DAMAGED)}, SERVING),
        (group(is_protected=False), {"b": copy(), "c": copy()}, SERVING),
        (group(is_protected=False), {"a": copy(mount="rebooted")}, ELECTING),
        (group(), {"a": copy(fault=CopyFault.UNAVAILABLE), "b": copy(), "c": copy()}, SERVING),
        (group(since_ms=1), {"a": copy(fault=CopyFault.UNAVAILABLE), "b": copy(), "c": copy()}, ELECTING),
    ],
)
def test_election_begins_only_if_it_can_find_every_confirmed_write(before, copies, phase):
    assert step(before, **copies).phase is phase


@pytest.mark.parametrize(
    ("changes", "copies", "winner"),
    [
        ({}, {"b": final(3), "c": final(4)}, "c"),
        ({}, {"b": final(3), "c": copy()}, None),
        ({}, {"b": final(3), "c": final(4, version=VERSION - 1)}, None),
        ({"is_protected": False}, {"b": final(3), "c": final(4)}, None),
        ({"successor": "b", "accepts_loss": True}, {"b": final(3), "c": final(4)}, "b"),
        ({"successor": "b"}, {"a": final(4), "b": final(4), "c": final(4)}, "b"),
        ({"successor": "b"}, {"a": final(4), "b": final(3), "c": final(4)}, "a"),
        ({}, {"a": final(4, mount="rebooted"), "b": final(4), "c": final(4)}, "a"),
        ({}, {"a": final(2, mount="restored"), "b": final(4), "c": final(3)}, "b"),
        ({}, {"a": final(4, mount="rebooted"), "b": final(4)}, None),
        ({"since_ms": NOW_MS - PATIENCE_MS}, {"a": final(4, mount="rebooted"), "b": final(4)}, "a"),
        ({"since_ms": NOW_MS - PATIENCE_MS}, {"a": final(2, mount="restored")}, None),
        ({"since_ms": NOW_MS - SILENCE_MS}, {"a": final(4, mount="rebooted")}, "a"),
    ],
)
def test_newest_snapshot_wins_a_new_epoch_once_all_have_reported(changes, copies, winner):
    before = group(**{"phase": ELECTING, "since_ms": NOW_MS, **changes})
    after = step(before, **copies)
    if winner is None:
        assert after == before
    else:
        assert (after.owner, after.epoch, after.ancestors[-1]) == (winner, VERSION + 1, copies[winner]["final"])


@pytest.mark.parametrize(("number", "is_protected"), [(4, True), (3, False)])
def test_new_owner_is_protected_only_by_a_guarantor_with_the_same_snapshot(number, is_protected):
    after = step(group(phase=ELECTING), b=final(4), c=final(number))
    assert (after.guarantors, after.is_protected) == (("c",), is_protected)


def test_owner_that_returns_in_an_election_keeps_its_epoch():
    after = step(group(phase=ELECTING), a=final(4), b=final(4), c=final(4))
    assert (after.phase, after.owner, after.epoch) == (SERVING, "a", EPOCH)


@pytest.mark.parametrize(
    ("owner", "guarantors"),
    [
        (copy(following=("b",)), ("b", "c")),
        (copy(following=("b",), is_confirmed=True, version=VERSION - 1), ("b", "c")),
        (copy(following=("b",), is_confirmed=True), ("b",)),
    ],
)
def test_guarantor_stays_until_the_owner_confirms_the_version_without_it(owner, guarantors):
    assert step(group(synchronous=("b",)), a=owner, b=copy()).guarantors == guarantors


def test_standby_becomes_a_guarantor_in_the_entry_that_makes_it_synchronous():
    after = step(group(synchronous=("b",), guarantors=("b",)), a=copy(following=("c",)), c=copy())
    assert (after.synchronous, after.guarantors, after.version) == (("c",), ("b", "c"), VERSION + 1)


@pytest.mark.parametrize(("prefer", "goes_alone"), [(Priority.DURABILITY, False), (Priority.AVAILABILITY, True)])
def test_owner_without_a_standby_goes_on_alone_only_for_availability(prefer, goes_alone):
    after = step(group(settings=FailoverSpec(prefer=prefer), since_ms=1), a=copy())
    assert (after.is_asynchronous, after.is_protected, after.has_no_standby) == (goes_alone, False, True)


@pytest.mark.parametrize(
    ("since_ms", "copies", "is_recorded"),
    [
        (1, {"a": copy()}, True),
        (None, {"a": copy()}, False),
        (NOW_MS - PATIENCE_MS + 1, {"a": copy()}, False),
        (1, {"a": copy(failing=("b",)), "b": copy(), "c": copy(fault=CopyFault.DAMAGED)}, True),
        (1, {"a": copy(failures={"b": "it is slow"}), "b": copy()}, False),
        (1, {"a": copy(version=VERSION - 1)}, False),
        (1, {}, False),
    ],
)
def test_loss_of_every_standby_is_recorded_only_beside_a_working_owner(since_ms, copies, is_recorded):
    after = step(group(since_ms=since_ms), **copies)
    assert (after.has_no_standby, after.is_protected) == (is_recorded, not is_recorded)
    assert (after.guarantors, after.is_asynchronous) == (("b", "c"), False)


@pytest.mark.parametrize("sign", ["could_move", "is_about_to_move"])
def test_owner_that_reaches_no_healthy_standby_stays_protected(sign):
    copies = {"a": copy(failing=("b", "c")), "b": copy(), "c": copy()}
    reports = {node: CopyReport(group="g1", mount=f"mount-{node}", **one) for node, one in copies.items()}
    assert advance(group(since_ms=1), Evidence(reports=reports, now_ms=NOW_MS, **{sign: True})).is_protected


def test_no_standby_takes_over_until_it_has_what_the_reads_showed():
    alone = step(group(since_ms=1), a=copy())
    assert step(alone, b=copy(), c=copy()).phase is SERVING

    rejoined = step(alone, a=copy(version=alone.version, following=("b",)), b=copy())
    assert (rejoined.has_no_standby, rejoined.is_protected) == (False, False)
    for version, is_protected in ((alone.version, False), (rejoined.version, True)):
        owner = copy(version=version, following=("b",), is_confirmed=True)
        assert step(rejoined, a=owner, b=copy()).is_protected is is_protected


@pytest.mark.parametrize(
    ("copies", "phase"),
    [
        ({"a": copy(), "b": copy()}, STEPPING_DOWN),
        ({"a": copy(has_stepped_down=True), "b": copy()}, ELECTING),
        ({"a": copy(has_stepped_down=True, version=VERSION - 1), "b": copy()}, STEPPING_DOWN),
        ({"a": copy()}, SERVING),
        ({"b": copy()}, SERVING),
    ],
)
def test_switchover_waits_for_the_owner_and_is_called_off_without_either_node(copies, phase):
    assert step(group(phase=STEPPING_DOWN, successor="b", since_ms=NOW_MS), **copies).phase is phase


def test_forced_quorum_recovery_ends_the_epoch_even_of_a_working_owner():
    recovered = in_quorum(group(), 1, NOW_MS)
    copies = {node: final(4, version=recovered.version) for node in "abc"}
    assert step(recovered, **copies).epoch > recovered.version > VERSION


def test_report_from_an_earlier_election_does_not_protect_the_new_owner():
    """That member may have accepted other snapshots since, so a second takeover must not rely on it."""
    forced = group(phase=ELECTING, successor="b", accepts_loss=True)
    after = step(forced, b=final(4), c=final(4, version=VERSION - 1))
    assert (after.owner, after.guarantors, after.is_protected) == ("b", (), False)


def test_standby_from_before_failover_was_turned_on_does_not_take_over():
    """No response has waited for it, so it may lack acknowledged writes."""
    moving = group(settings=FailoverSpec(standbys=0))
    after = step(with_settings(moving, FailoverSpec()), b=copy(), c=copy())
    assert (after.phase, after.owner) == (SERVING, "a")
