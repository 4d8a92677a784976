"""Which tables a release may empty or drop."""

import sqlite3
from contextlib import closing

import pytest
from msgspec.structs import replace

from node.services.updates.lost_rows import late_excuse, lost_rows, with_passing_rows, with_routine_tables
from node.workloads.inspection.sqlite_files import describe_sqlite_files
from orca.model.updates.findings import DatabaseFinding, Findings
from orca.model.updates.progress import UpdatePhase
from tests.support.node.update_world import UpdateWorld, version

FILE = "SQLite data/app.db"
BEFORE = {"posts": 20, "users": 3, "migrations": 7, "sessions": 5}


def database(rows):
    filled = {table: count for table, count in rows.items() if count}
    empty = tuple(table for table, count in rows.items() if count == 0)
    return DatabaseFinding(is_readable=True, filled_tables=tuple(filled), empty_tables=empty, rows=filled)


def findings(**changes):
    """Return the usual database with `changes`. A table of None is dropped."""
    return Findings(databases={FILE: database(BEFORE | changes)})


def lost_tables(before, after, exempt=()):
    return [problem.rpartition(" rows of ")[2] for problem in lost_rows(before, after, exempt)]


@pytest.mark.parametrize(
    ("changes", "lost"),
    [
        ({"posts": 1, "added": 0}, []),
        ({"posts": 0}, ["posts"]),
        ({"sessions": 0}, ["sessions"]),
        ({"users": 0, "migrations": 10}, ["users"]),
        ({"posts": None, "articles": 0, "migrations": 8}, ["posts"]),
        ({"posts": None, "articles": 19}, ["posts"]),
        ({"posts": None, "users": None, "articles": 20}, ["users"]),
        ({"posts": None, "articles": 20}, []),
        ({"posts": 0, "articles": 20}, []),
        ({"posts": None, "drafts": 5, "published": 15}, []),
        ({"users": None, "posts": 23}, []),
        ({"users": None, "countries": 249}, ["users"]),
        ({"users": None, "sessions": None, "accounts": 8}, []),
    ],
)
def test_rows_are_lost_unless_another_table_has_gained_them(changes, lost):
    assert lost_tables(findings(), findings(**changes)) == lost


CUSTOMERS = """
create table customers (id, name, mail); create table admins (id, name, mail); create table migrations (id);
insert into customers values (1, 'a', 'a@x'), (2, 'b', null), (3, 'c', 'c@x');
insert into admins values (9, 'z', 'z@x');
insert into migrations values (1), (2);
"""
COUNTRIES = "create table countries (id, name); insert into countries values (1, 'at'), (2, 'be'), (3, 'ch')"


@pytest.mark.parametrize(
    ("migration", "lost"),
    [
        (f"drop table customers; {COUNTRIES}", ["customers"]),
        ("drop table admins; insert into migrations values (3)", ["admins"]),
        ("alter table customers rename to clients", []),
        ("create table clients as select mail, cast(id as text), 7, name from customers; drop table customers", []),
        ("insert into customers select * from admins; drop table admins", []),
        (
            (
                "create table users as select * from customers union select * from admins; "
                "drop table customers; drop table admins"
            ),
            [],
        ),
        (
            (
                "create table odd as select * from customers where id % 2; "
                "create table even as select * from customers where id = 2; drop table customers"
            ),
            [],
        ),
        (
            (
                "create table ids as select id from customers; create table names as select name from customers; "
                "drop table customers"
            ),
            [],
        ),
    ],
    ids=["seeds", "migration_log", "rename", "new_columns", "merge", "union", "split_rows", "split_columns"],
)
async def test_only_the_same_rows_excuse_a_dropped_table(tmp_path, migration, lost):
    async def read(name, script):
        (tmp_path / name / "data").mkdir(parents=True)
        with closing(sqlite3.connect(tmp_path / name / "data/app.db")) as connection:
            connection.executescript(script)
        return Findings(databases=await describe_sqlite_files(tmp_path / name, tmp_path / "scratch", verifies=False))

    assert lost_tables(await read("before", CUSTOMERS), await read("after", CUSTOMERS + migration)) == lost


@pytest.mark.parametrize(("posts", "lost"), [(20, []), (0, ["posts"])])
def test_rows_may_move_to_another_file(posts, lost):
    after = Findings(databases={"SQLite data/v2/app.db": database(BEFORE | {"posts": posts, "migrations": 8})})
    assert lost_tables(findings(), after) == lost


@pytest.mark.parametrize(
    ("original", "copy", "lost"),
    [({}, {}, []), ({}, {"posts": 0}, ["posts"]), ({"posts": None}, {}, ["posts"]), (dict.fromkeys(BEFORE), {}, [])],
    ids=["whole_copy", "empty_successor", "backup_excuses_nothing", "moved"],
)
def test_second_file_with_the_same_tables_must_have_the_rows_too(original, copy, lost):
    after = Findings(databases={FILE: database(BEFORE | original), "SQLite data/other.db": database(BEFORE | copy)})
    assert lost_tables(findings(), after) == lost


def test_control_decides_which_tables_are_emptied_as_a_routine():
    control = with_routine_tables(findings(), findings(sessions=0).databases, has_restarted=False)
    control = with_routine_tables(Findings(databases=control), findings().databases, has_restarted=True)
    when_shut = Findings(databases={FILE: replace(database(BEFORE), routine_tables=control[FILE].routine_tables)})
    assert lost_tables(when_shut, findings(sessions=0, posts=0)) == ["posts"]


@pytest.mark.parametrize(
    ("before", "after", "has_restarted", "is_routine"),
    [(0, 0, True, False), (20, 15, False, False), (20, 15, True, True)],
    ids=["empty_when_copied", "purged_once", "being_drained"],
)
def test_table_that_keeps_shrinking_is_a_routine(before, after, has_restarted, is_routine):
    control = with_routine_tables(findings(jobs=before), findings(jobs=after).databases, has_restarted=has_restarted)
    assert ("jobs" in control[FILE].routine_tables) == is_routine


@pytest.mark.parametrize(
    ("pattern", "is_lost"),
    [("posts", False), ("shop.po*", False), ("app.db", False), ("osts", True), ("shop", True), ("db", True)],
)
def test_user_may_exempt_a_table_or_a_file(pattern, is_lost):
    assert any(lost_rows(findings(**{"shop.posts": 9}), findings(), [pattern])) == is_lost


@pytest.mark.parametrize(("emptied", "is_at_fault"), [("sessions", False), ("posts", True), ("unused", True)])
def test_undone_release_is_excused_if_the_earlier_one_empties_the_same_table(emptied, is_at_fault):
    world = UpdateWorld.running(version(1))
    world.begin_update(version(2))
    world.go_to(UpdatePhase.SHUTTING)
    world.report_phase(baseline=findings())
    world.go_to(UpdatePhase.APPLYING)
    (loss,) = lost_rows(findings(), findings(sessions=0))
    world.report_phase(failure=f"{loss}. Some advice", is_release_at_fault=True)

    world.go_to(UpdatePhase.RETURNING)
    world.report_phase(excuse=late_excuse(world.update, findings(**{emptied: 0})))
    assert (world.update.phase, world.update.is_release_at_fault) == (UpdatePhase.UNDONE, is_at_fault)


def test_findings_of_an_earlier_release_have_no_counts():
    def uncounted(**changes):
        return Findings(databases={FILE: replace(database(BEFORE | changes), rows={})})

    assert lost_tables(uncounted(), uncounted(posts=None, articles=20)) == []
    assert lost_tables(uncounted(), uncounted(posts=None, articles=0)) == ["posts"]


@pytest.mark.parametrize(("rows_seen", "lost"), [([1, 0, 1], []), ([1, 1, 1], ["requests"]), ([], ["requests"])])
def test_row_of_a_request_in_progress_at_the_gate_may_go_but_one_that_has_stayed_may_not(rows_seen, lost):
    readings = [findings(requests=rows).databases for rows in rows_seen]
    when_shut = Findings(databases=with_passing_rows(findings(requests=1).databases, readings))
    assert lost_tables(when_shut, findings(requests=0)) == lost
