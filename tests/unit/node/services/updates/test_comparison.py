"""Which pages an update checks, and which findings and images it refuses."""

import pytest
from msgspec.structs import replace

from node.services.updates import comparison
from node.services.updates.postgres_images import postgres_refusals, postgres_warnings
from orca.model.spec.service import MountSpec, RouteSpec
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

DATABASE = DatabaseFinding(
    service="db",
    is_readable=True,
    identity="7",
    major=16,
    collations={"en_US.utf8": "2.36"},
    filled_tables=("shop.orders", "shop.users", "shop.blocks", "shop.django_session"),
)


@pytest.mark.parametrize("present", [{}, {"db": DatabaseFinding(service="db")}], ids=["not_ready", "unreadable"])
def test_server_that_restarts_as_the_gate_shuts_stays_in_the_baseline(present):
    assert comparison.refreshed_databases(Findings(databases={"db": DATABASE}), present) == {"db": DATABASE}


def test_baseline_follows_the_tables_and_files_that_production_has_now():
    baseline = Findings(databases={"db": DATABASE, "old.sqlite": DatabaseFinding(is_readable=True)})
    present = {"db": replace(DATABASE, filled_tables=("shop.orders",))}
    assert comparison.refreshed_databases(baseline, present) == present


def test_baseline_keeps_the_tables_that_the_control_has_emptied():
    baseline = Findings(databases={"db": replace(DATABASE, routine_tables=("shop.blocks",))})
    assert comparison.refreshed_databases(baseline, {"db": DATABASE}) == baseline.databases


@pytest.mark.parametrize(
    ("before", "after", "is_starting"), [(200, 0, True), (200, 503, True), (200, 500, False), (503, 503, False)]
)
def test_server_may_be_silent_or_unavailable_while_it_migrates(before, after, is_starting):
    findings = [Findings(pages={"a.test/": PageFinding(status=status)}) for status in (before, after)]
    assert comparison.is_starting(*findings) == is_starting


def test_each_path_goes_to_the_service_that_the_ingress_would_choose():
    web = app("web", routes=(RouteSpec(domain="a.test", port=80),))
    api = app("api", routes=(RouteSpec(domain="a.test", path="/api", strip_path=True, port=81),))

    def requests(spec, *paths):
        return [(page.address, page.port, page.path) for page in comparison.pages_of(spec, [web, api], paths)]

    assert requests(web, "/apiary", "/api/users?page=1") == [("a.test/apiary", 80, "/apiary")]
    assert requests(api, "/apiary", "/api/users?page=1") == [("a.test/api/users?page=1", 81, "/users?page=1")]
    assert requests(api, "/") == [("a.test/api", 81, "/")]


@pytest.mark.parametrize(
    ("before", "after", "location", "is_refused"),
    [
        (200, 200, "", False),
        (200, 500, "", True),
        (200, 0, "", True),
        (200, 200, "/install.php", True),
        (401, 200, "", True),
        (404, 200, "", False),
        (500, 200, "", False),
        (None, 200, "", False),
        (None, 502, "", True),
    ],
)
def test_page_may_be_added_or_repaired_but_not_changed(before, after, location, is_refused):
    earlier = Findings(pages={} if before is None else {"a.test/": PageFinding(status=before)})
    later = Findings(pages={"a.test/": PageFinding(status=after, location=location)})
    assert any(comparison.page_regressions(earlier, later)) == is_refused


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({}, ""),
        ({"major": 17}, "pg_dumpall"),
        ({"identity": "8"}, "another data directory"),
        ({"collations": {"en_US.utf8": "2.41"}}, "from 2.36 to 2.41"),
        ({"collations": {"en_US.utf8": "2.36", "und-x-icu": "153"}}, ""),
        ({"damage": "bad index"}, "bad index"),
        ({"is_readable": False}, "no longer be read"),
    ],
)
def test_database_must_be_the_same(changes, problem):
    before = Findings(databases={"Postgres in db": DATABASE})
    after = Findings(databases={"Postgres in db": replace(DATABASE, **changes)})
    problems = [
        *comparison.missing_databases(before, after, ["db"]),
        *comparison.unfit_databases(before, after),
    ]
    assert [problem in text for text in problems] == ([True] if problem else [])


def test_database_may_go_only_with_its_service():
    before = Findings(databases={"Postgres in db": DATABASE})
    assert list(comparison.missing_databases(before, Findings(), ["db"])) == ["Postgres in db is gone"]
    assert not any(comparison.missing_databases(before, Findings(), ["web"]))


def test_description_claims_only_what_was_checked():
    findings = Findings(pages={"a.test/": PageFinding(status=500)}, databases={"Redis in cache": DatabaseFinding()})
    assert comparison.describe_rehearsal(findings, findings, 14) == (
        "healthy in 14 s; 0 of 1 pages respond as before; the data of Redis in cache was not checked"
    )


def test_description_does_not_count_a_new_page_as_compared():
    before = Findings(pages={"a.test/": PageFinding(status=200)})
    after = Findings(pages=before.pages | {"b.test/": PageFinding(status=200)})
    description = comparison.describe_rehearsal(before, after, 3)
    assert description == "healthy in 3 s; 1 of 2 pages respond as before; b.test/ is new or repaired"


def postgres(tag, volume="rows", **fields):
    mounts = (MountSpec(target="/var/lib/postgresql/data", source=volume),)
    return app("db", image=f"postgres:{tag}", mounts=mounts, **fields)


@pytest.mark.parametrize(
    ("wanted", "warning", "is_refused"),
    [
        (postgres("16.4-bookworm"), "", False),
        (postgres("17-bookworm"), "pg_dumpall", True),
        (postgres("17-bookworm", volume="new"), "", False),
        (postgres("16-alpine"), "REINDEX", False),
        (postgres("16-trixie"), "REINDEX", False),
        (postgres("16-bookworm", env={"PGDATA": "/var/lib/postgresql/data/16"}), "PGDATA", False),
    ],
)
def test_plan_warns_about_a_postgres_image_that_may_not_fit(wanted, warning, is_refused):
    state = FailoverWorld.running(postgres("16-bookworm")).state
    assert [warning in text for text in postgres_warnings(state, [wanted])] == ([True] if warning else [])
    assert any(postgres_refusals(state, [wanted])) == is_refused
