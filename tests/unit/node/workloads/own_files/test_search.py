"""Which files outside the volumes count as data, and who is told about them."""

import os
import shutil
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast
from consensus.verdict.views import views_with_protection
from node.app_data.failover.switchover import switchover_plan
from node.monitoring.doctor.project_checks import stray_data_findings
from node.runtime.docker.container.own_files import Listing, OwnFile, list_directory
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from node.workloads.own_files.search import FileSearch
from node.workloads.own_files.survey import Start, end_of_start, survey_files
from orca.model.postgres import SwitchoverRequest
from orca.model.replicas.allocation import AllocationStatus
from orca.model.replicas.own_files import MOVED_BYTES_MAX
from tests.support.consensus.scheduler.failover_world import FailoverWorld
from tests.unit.node.services.test_node_loss import about, predict

STARTED_MS, READY_MS, LATER_MS = 1_000_000, 1_018_000, 1_019_000
STATUS = AllocationStatus(
    allocation="a", service="shop/web", node="n", revision=1, started_at_ms=STARTED_MS, ready_since_ms=READY_MS
)


@pytest.fixture
def environment(tmp_path):
    with DataDirectory.open(tmp_path / "data") as directory, Environment.open(directory) as opened:
        yield opened


def surveyed(
    *paths, at_ms=LATER_MS, size_bytes=1, status=STATUS, opened_at_ms=None, inherited_at_ms=None, is_public=True
):
    files = [OwnFile(path, size_bytes, at_ms, is_public) for path in paths]
    ended_at_ms = end_of_start(status.started_at_ms, status.ready_since_ms, opened_at_ms)
    return survey_files(files, Start(status.started_at_ms, ended_at_ms, inherited_at_ms))


def found(*paths, **facts):
    return surveyed(*paths, **facts).directories


async def found_by_new_daemon(environment, files, **times):
    """Start the search on a node whose store is `environment`, and return what it finds first."""
    world = FailoverWorld.running(schema=5)
    (status,) = world.statuses.values()
    observed = SimpleNamespace(statuses={status.allocation: replace(status, **times)})
    has_searched = trio.Event()
    now_ms = times["ready_since_ms"] + 60_000
    search = FileSearch(
        status.node, lambda: world.state, observed, lambda _: has_searched.set(), lambda: now_ms, environment
    )

    async def own_files(_allocation):
        await trio.lowlevel.checkpoint()
        return SimpleNamespace(layer=None, list_files=lambda _skipped: Listing(tuple(files)))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(search.run, SimpleNamespace(own_files=own_files))
        await has_searched.wait()
        nursery.cancel_scope.cancel()
    return search.surveys[status.allocation].directories


@pytest.mark.parametrize(
    ("paths", "directories"),
    [
        (["/srv/orders/1", "/srv/orders/2"], ("/srv/orders",)),
        (["/app/uploads/2026/12/a.png", "/app/uploads/2027/01/b.png"], ("/app/uploads",)),
        (["/var/lib/wiki/db", "/var/lib/mail/queue"], ("/var/lib/mail", "/var/lib/wiki")),
        (["/app/catalog/blog.db"], ("/app/catalog",)),
        (["/data.db"], ("/data.db",)),
        (["/srv/\udcff/a"], ("/srv/?",)),
        (["/tmp/upload", "/run/app/state", "/var/log/app/a", "/app/.cache/a", "/app/__pycache__/a.pyc"], ()),
        (["/app/server.log", "/app/server.pid", "/app/.bash_history", "/app/storage/framework/cache/a"], ()),
    ],
)
def test_data_is_named_by_its_directory_and_caches_and_logs_are_not(paths, directories):
    assert found(*paths) == directories


@pytest.mark.parametrize(
    ("path", "facts", "directories"),
    [
        ("/app/secret.key", {}, ("/app",)),
        ("/etc/ssh/host_key", {"is_public": False}, ("/etc/ssh",)),
        ("/etc/app/generated.conf", {}, ()),
        ("/etc/shadow", {"is_public": False}, ()),
        ("/app/config.js", {"inherited_at_ms": STARTED_MS - 500}, ()),
        ("/app/secret.key", {"inherited_at_ms": STARTED_MS - 500, "at_ms": STARTED_MS - 600}, ("/app",)),
        ("/etc/app/generated.conf", {"inherited_at_ms": STARTED_MS - 500, "at_ms": STARTED_MS - 600}, ()),
    ],
)
def test_what_a_start_writes_is_data_unless_it_is_configuration_or_the_next_start_writes_it_again(
    path, facts, directories
):
    survey = surveyed(path, **{"at_ms": READY_MS} | facts)
    assert (survey.directories, survey.is_writing) == (directories, False)


@pytest.mark.parametrize(("after_ms", "directories"), [(-3000, ()), (400, ()), (9000, ()), (11_000, ("/etc/app",))])
def test_entrypoint_may_still_write_although_a_replica_without_a_health_check_is_ready(after_ms, directories):
    ready_at_once = replace(STATUS, ready_since_ms=STARTED_MS + 300)
    assert found("/etc/app/generated.conf", at_ms=STARTED_MS + after_ms, status=ready_at_once) == directories


@pytest.mark.parametrize(("after_ms", "is_writing"), [(1900, False), (2100, True)])
def test_app_writes_for_its_clients_once_it_listens_even_in_its_first_seconds(after_ms, is_writing):
    ready_at_once = replace(STATUS, ready_since_ms=STARTED_MS + 300)
    at_ms = STARTED_MS + after_ms
    assert (
        surveyed("/srv/orders/1", at_ms=at_ms, status=ready_at_once, opened_at_ms=STARTED_MS + 2000).is_writing
        == is_writing
    )


async def test_restart_of_the_daemon_does_not_hide_what_clients_stored_right_after_the_start(environment):
    files = [OwnFile("/etc/app/generated.conf", 1, READY_MS), OwnFile("/srv/orders/1", 1, LATER_MS)]
    for ready_ms in (READY_MS, READY_MS + 86_400_000):
        directories = await found_by_new_daemon(environment, files, started_at_ms=STARTED_MS, ready_since_ms=ready_ms)
        assert directories == ("/srv/orders",)


async def test_next_run_of_a_container_has_a_start_of_its_own(environment):
    for later_by_ms in (0, 86_400_000):
        started_ms, ready_ms = STARTED_MS + later_by_ms, READY_MS + later_by_ms
        files = [OwnFile("/etc/app/generated.conf", 1, ready_ms), OwnFile("/srv/orders/1", 1, LATER_MS)]
        directories = await found_by_new_daemon(environment, files, started_at_ms=started_ms, ready_since_ms=ready_ms)
        assert directories == ("/srv/orders",)


@pytest.mark.parametrize("record", [b"\xc1", b"\x90", b"\x81\xa2\xff\xfe\x01"], ids=["garbage", "list", "no UTF-8"])
async def test_damaged_record_of_starts_does_not_stop_the_search(environment, record):
    await environment.write(lambda view: view.put(Database.LOCAL, b"start-ends", record))
    files = [OwnFile("/srv/orders/1", 1, LATER_MS)]
    directories = await found_by_new_daemon(environment, files, started_at_ms=STARTED_MS, ready_since_ms=READY_MS)
    assert directories == ("/srv/orders",)


def test_start_that_no_daemon_has_recorded_does_not_last_until_the_replica_is_adopted():
    adopted_ms = STARTED_MS + 86_400_000
    adopted = replace(STATUS, ready_since_ms=adopted_ms)
    assert surveyed("/app/db", at_ms=STARTED_MS + 3_600_000, status=adopted, opened_at_ms=adopted_ms).is_writing


def test_empty_files_are_not_data():
    assert found("/app/ready", size_bytes=0) == ()


def test_search_does_not_enter_a_disposable_directory(tmp_path):
    for name in ("thumbs", "thumbs2"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "a").touch()
    assert [file.path for file in list_directory(tmp_path, ["/thumbs/"]).files] == ["/thumbs2/a"]


def test_only_lasting_files_count_towards_the_limit_of_a_move():
    assert surveyed("/app/a", "/tmp/b", size_bytes=MOVED_BYTES_MAX).is_movable
    assert not surveyed("/app/a", "/app/b", size_bytes=MOVED_BYTES_MAX).is_movable


@pytest.mark.parametrize("is_immovable", [False, True])
def test_status_and_doctor_name_the_directory_and_a_switchover_does_if_it_would_leave_that_behind(is_immovable):
    world = FailoverWorld.running()
    assert list(stray_data_findings(world.state, world.statuses)) == []
    (status,) = world.statuses.values()
    world.statuses[status.allocation] = replace(
        status, stray_directories=("/srv/orders",), has_immovable_files=is_immovable
    )
    situation = Forecast(world.state, world.observed, world.at_ms).situation()

    (view,) = views_with_protection(situation)
    (finding,) = stray_data_findings(world.state, world.statuses)
    warnings = switchover_plan(situation, "shop", SwitchoverRequest()).text.warnings
    (forecast,) = about(predict(world, view.owner), "data").values()

    assert view.protection.label == "partly protected"
    assert len(warnings) == len(view.losses_of_a_move) == is_immovable
    for text in (*view.notices, *view.losses_of_a_move, finding.message, *warnings, forecast.message):
        assert "outside its volumes, in /srv/orders" in text


def test_file_of_the_image_with_other_permissions_is_no_data_but_a_rewritten_one_is(tmp_path):
    """An overlay copies a file into the container's layer for a `chown`, as MariaDB's first start does."""
    top, base, layer, host = (tmp_path / name for name in ("top", "base", "layer", "host"))
    for directory in ("plugin", "rewritten", "replaced"):
        (base / directory).mkdir(parents=True)
        (base / directory / "file").write_text("image")
        os.utime(base / directory / "file", (1000, 1000))
    shutil.copytree(base, layer)
    (layer / "plugin/file").chmod(0o700)
    (layer / "rewritten/file").write_text("other")
    (top / "replaced").mkdir(parents=True)
    (top / "replaced/file").write_text("a later layer of the image")
    shutil.copytree(base / "plugin", host)
    shutil.copytree(host, layer / "linked")
    (top / "linked").symlink_to(host)

    listing = list_directory(layer, (), [str(top), str(base)])

    survey = survey_files(listing.files, Start(0, 0))
    assert survey.directories == ("/linked", "/replaced", "/rewritten")
    only_of_image = survey_files([file for file in listing.files if file.is_of_image], Start(0, 0))
    assert (only_of_image.has_lasting_files, only_of_image.is_writing) == (True, False)
