"""The next state of a database's group, given reports that are late or come from replaced data."""

import pytest
from msgspec.structs import replace

from consensus.postgres.failover import PATIENCE_MS, Evidence, advance
from consensus.postgres.group import GroupPhase, PostgresGroup
from orca.model.postgres import PostgresReport, PostgresRole, WalPosition

VERSION = 9
SERVING = PostgresGroup(
    id="g1",
    password="secret",
    volumes=("default/data",),
    members={"a": 0, "b": 1, "c": 2},
    primary="a",
    primary_copy="copy-a",
    phase=GroupPhase.SERVING,
    version=VERSION,
    timeline=1,
    synchronous={"copy-b": "b"},
    guarantors={"copy-b": "b"},
    is_protected=True,
)
ELECTING = replace(SERVING, phase=GroupPhase.ELECTING, since_ms=0)


def report(role, copy, version=VERSION, **fields):
    return PostgresReport(group="g1", version=version, role=role, copy=copy, **fields)


def step(group, **reports):
    return advance(group, Evidence(reports=reports, now_ms=PATIENCE_MS))


@pytest.mark.parametrize(("is_protected", "primary"), [(True, "b"), (False, "a")])
def test_standby_is_promoted_only_if_it_has_every_acknowledged_commit(is_protected, primary):
    standby = report(PostgresRole.STANDBY, "copy-b", final=WalPosition(1, 100))
    assert step(replace(ELECTING, is_protected=is_protected), b=standby).primary == primary


@pytest.mark.parametrize(("version", "guarantors"), [(VERSION, {"b"}), (VERSION - 1, {"b", "c"})])
def test_guarantor_stays_until_the_primary_confirms_the_version_without_it(version, guarantors):
    """Until then it may be the only standby with a commit, which an election without it would lose."""
    before = replace(SERVING, guarantors={"copy-b": "b", "copy-c": "c"})
    primary = report(PostgresRole.PRIMARY, "copy-a", version, is_confirmed=True, lags={"copy-b": 0})
    assert set(step(before, a=primary).guarantors.values()) == guarantors


@pytest.mark.parametrize(
    ("copy", "phase"), [("copy-a", GroupPhase.PROMOTING), ("", GroupPhase.ELECTING), ("other", GroupPhase.ELECTING)]
)
def test_stopped_primary_resumes_only_with_its_own_data(copy, phase):
    assert step(ELECTING, a=report(PostgresRole.STOPPED, copy)).phase is phase
