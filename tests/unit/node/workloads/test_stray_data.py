"""Which files outside the volumes count as data, and who is told about them."""

from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast
from consensus.verdict.views import views_with_protection
from node.app_data.endpoints.switchover import switchover_plan
from node.monitoring.doctor.project_checks import stray_data_findings
from node.runtime.docker.container.own_files import OwnFile
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.transaction import Database
from node.workloads.stray_data import StrayData, end_of_start, stray_directories
from orca.model.allocation import AllocationStatus
from orca.model.postgres import SwitchoverRequest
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


def found(*paths, at_ms=LATER_MS, size_bytes=1, status=STATUS, disposable=(), opened_at_ms=None):
    files = [OwnFile(path, size_bytes, at_ms) for path in paths]
    start_ended_ms = end_of_start(status.started_at_ms, status.ready_since_ms, opened_at_ms)
    return stray_directories(files, disposable, status.started_at_ms, start_ended_ms)


async def found_by_new_daemon(environment, files, **times):
    """Start the search on a node whose store is `environment`, and return what it finds first."""
    world = FailoverWorld.running(schema=5)
    (status,) = world.statuses.values()
    observed = SimpleNamespace(statuses={status.allocation: replace(status, **times)})
    has_searched = trio.Event()
    now_ms = times["ready_since_ms"] + 60_000
    search = StrayData(status.node, lambda: world.state, observed, lambda _: None, lambda: now_ms, environment)

    async def own_files(_allocation):
        await trio.lowlevel.checkpoint()
        has_searched.set()
        return files

    async with trio.open_nursery() as nursery:
        nursery.start_soon(search.run, SimpleNamespace(own_files=own_files))
        await has_searched.wait()
        nursery.cancel_scope.cancel()
    return search.directories.get(status.allocation, ())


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


def test_what_a_start_writes_is_not_data_but_what_an_earlier_run_wrote_is():
    assert found("/etc/app/generated.conf", at_ms=READY_MS) == ()
    assert found("/app/db", at_ms=STARTED_MS - 60_000) == ("/app",)


@pytest.mark.parametrize(("after_ms", "directories"), [(-3000, ()), (400, ()), (9000, ()), (11_000, ("/etc/app",))])
def test_entrypoint_may_still_write_although_a_replica_without_a_health_check_is_ready(after_ms, directories):
    ready_at_once = replace(STATUS, ready_since_ms=STARTED_MS + 300)
    assert found("/etc/app/generated.conf", at_ms=STARTED_MS + after_ms, status=ready_at_once) == directories


@pytest.mark.parametrize(("after_ms", "directories"), [(1900, ()), (2100, ("/srv/orders",))])
def test_what_an_app_writes_once_it_listens_is_data_even_in_its_first_seconds(after_ms, directories):
    ready_at_once = replace(STATUS, ready_since_ms=STARTED_MS + 300)
    at_ms = STARTED_MS + after_ms
    assert found("/srv/orders/1", at_ms=at_ms, status=ready_at_once, opened_at_ms=STARTED_MS + 2000) == directories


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
    assert found("/app/db", at_ms=STARTED_MS + 3_600_000, status=adopted, opened_at_ms=adopted_ms) == ("/app",)


def test_empty_and_disposable_files_are_not_data():
    assert found("/app/ready", size_bytes=0) == ()
    assert found("/app/thumbs/a", "/app/thumbs2/a", disposable=["/app/thumbs/"]) == ("/app/thumbs2",)


def test_status_doctor_and_a_switchover_name_the_directory():
    world = FailoverWorld.running()
    assert list(stray_data_findings(world.state, world.statuses)) == []
    (status,) = world.statuses.values()
    world.statuses[status.allocation] = replace(status, stray_directories=("/srv/orders",))
    situation = Forecast(world.state, world.observed, world.at_ms).situation()

    (view,) = views_with_protection(situation)
    (finding,) = stray_data_findings(world.state, world.statuses)
    (warning,) = switchover_plan(situation, "shop", SwitchoverRequest()).text.warnings
    (forecast,) = about(predict(world, view.owner), "data").values()

    assert view.protection.label == "partly protected"
    for text in (*view.notices, *view.losses_of_a_move, finding.message, warning, forecast.message):
        assert "outside its volumes, in /srv/orders" in text
