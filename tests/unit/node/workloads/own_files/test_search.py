"""Which files outside the volumes count as data, and who is told about them."""

import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast
from consensus.verdict.views import views_with_protection
from node.app_data.failover.switchover import switchover_plan
from node.monitoring.doctor.project_checks import stray_data_findings
from node.runtime.docker.container.own_files import Listing, OwnFile, list_directory
from node.workloads.own_files.search import START_MS, FileSearch, name_stray_files
from orca.model.postgres import SwitchoverRequest
from orca.model.replicas.own_files import describe_stray_files
from tests.support.consensus.scheduler.failover_world import FailoverWorld
from tests.unit.node.services.test_node_loss import about, predict

CREATED_MS, STARTED_MS, LATER_MS = 1_000_000, 5_000_000, 9_000_000
SCHEDULE = "/app/celerybeat-schedule"


def found(*paths, at_ms=LATER_MS, size_bytes=1, is_public=True):
    files = [OwnFile(path, size_bytes, at_ms, is_public) for path in paths]
    return name_stray_files(files, (CREATED_MS, STARTED_MS))


@pytest.mark.parametrize(
    ("paths", "named"),
    [
        (["/srv/orders/1", "/data.db"], ("/data.db", "/srv/orders/1")),
        (["/srv/\udcff/a"], ("/srv/?/a",)),
        (["/tmp/upload", "/run/app/state", "/var/log/app/a", "/app/.cache/a", "/app/__pycache__/a.pyc"], ()),
        (["/app/server.log", "/app/server.pid", "/app/.bash_history", "/app/storage/framework/cache/a"], ()),
    ],
)
def test_data_is_named_by_its_files_and_caches_and_logs_are_not(paths, named):
    assert found(*paths) == named


def test_many_uploads_do_not_hide_a_database():
    uploads = [f"/app/uploads/{number}.png" for number in range(100)]
    text = describe_stray_files("web", found(*uploads, "/var/lib/wiki/db/pages"))
    assert "/app/uploads/0.png" in text
    assert "/var/lib/wiki/db/pages and more" in text


@pytest.mark.parametrize(
    ("path", "facts", "is_named"),
    [
        ("/app/secret.key", {"at_ms": CREATED_MS}, True),
        (SCHEDULE, {"at_ms": STARTED_MS}, True),
        ("/etc/ssh/host_key", {"at_ms": CREATED_MS, "is_public": False}, True),
        ("/etc/shadow", {"at_ms": CREATED_MS, "is_public": False}, False),
        ("/etc/app/generated.conf", {"at_ms": CREATED_MS + 400}, False),
        ("/etc/app/generated.conf", {"at_ms": STARTED_MS + 9000}, False),
        ("/etc/app/settings", {"at_ms": CREATED_MS + START_MS + 1}, True),
        ("/etc/app/settings", {"at_ms": LATER_MS}, True),
    ],
)
def test_what_a_start_writes_is_data_unless_it_is_configuration(path, facts, is_named):
    assert found(path, **facts) == ((path,) if is_named else ())


class Deploy:
    """A search on the node of a replica that has the schedule of Celery beat, and then gets a successor."""

    def __init__(self):
        self.world = FailoverWorld.running()
        (self.status,) = self.world.statuses.values()
        self.world.statuses[self.status.allocation] = replace(self.status, started_at_ms=self.world.at_ms)
        self.files = (OwnFile(SCHEDULE, 1, LATER_MS),)
        self.search = FileSearch(
            self.status.node, lambda: self.world.state, self.world, self.publish, lambda: self.world.at_ms
        )

    def publish(self, allocation):
        status = self.world.statuses[allocation]
        self.world.statuses[allocation] = replace(status, stray_files=self.search.result_for(status).stray_files)

    async def own_files(self, _allocation):
        await trio.lowlevel.checkpoint()
        return SimpleNamespace(layer=None, start_times_ms=(0, 0), list_files=lambda _skipped: Listing(self.files))

    async def search_once(self):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.search.run, self)
            await trio.testing.wait_all_tasks_blocked()
            await trio.testing.wait_all_threads_completed()
            await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()

    def replace_replica(self, **failover):
        spec = self.world.state.services[self.status.service].spec
        self.world.put(replace(spec, env={"RELEASE": "2"}, failover=replace(spec.failover, **failover)))
        self.world.settle()
        ((allocation, status),) = self.world.statuses.items()
        assert allocation != self.status.allocation
        self.world.statuses[allocation] = replace(status, started_at_ms=self.world.at_ms)
        self.files = ()
        self.publish(allocation)

    @property
    def reported(self):
        (status,) = self.world.statuses.values()
        return status.stray_files


async def test_report_stays_across_a_deploy_until_the_new_replica_has_had_time_to_write():
    deploy = Deploy()
    await deploy.search_once()
    assert deploy.reported == (SCHEDULE,)

    deploy.replace_replica()
    assert deploy.reported == (SCHEDULE,)
    await deploy.search_once()
    assert deploy.reported == (SCHEDULE,)

    deploy.world.at_ms += START_MS
    await deploy.search_once()
    assert deploy.reported == ()


def test_report_stays_while_the_only_replica_stops_for_a_deploy():
    world = FailoverWorld.running()
    (status,) = world.statuses.values()
    world.statuses[status.allocation] = replace(status, stray_files=(SCHEDULE,))
    world.put(replace(world.state.services[status.service].spec, env={"RELEASE": "2"}))
    world.think()
    assert [replica.desired.value for replica in world.copies(status.service)] == ["stopped"]
    (finding,) = stray_data_findings(world.state, world.statuses)
    assert SCHEDULE in finding.message


@pytest.mark.parametrize("disposable", ["/app", SCHEDULE])
async def test_report_ends_with_the_deploy_that_fixes_it(disposable):
    deploy = Deploy()
    await deploy.search_once()
    deploy.replace_replica(disposable=(disposable,))
    assert deploy.reported == ()


def test_empty_files_are_not_data():
    assert found("/app/ready", size_bytes=0) == ()


def test_search_does_not_enter_a_disposable_directory(tmp_path):
    for name in ("thumbs", "thumbs2"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "a").touch()
    assert [file.path for file in list_directory(tmp_path, ["/thumbs/"]).files] == ["/thumbs2/a"]


def test_holes_do_not_count_towards_the_limit_of_a_move_but_temporary_files_do(tmp_path):
    (tmp_path / "tmp").mkdir()
    (tmp_path / "tmp/export").write_bytes(os.urandom(2**20))
    os.truncate(tmp_path / "tmp/export", 2**31)
    assert 2**20 <= list_directory(tmp_path, ()).disk_bytes < 2**23


@pytest.mark.parametrize("make", [Path.touch, os.mkfifo, lambda path: path.symlink_to("elsewhere")])
def test_anything_but_a_directory_or_a_mount_point_is_worth_keeping(tmp_path, make):
    (tmp_path / "run").mkdir()
    (tmp_path / "run/secret").touch()
    assert not list_directory(tmp_path, (), mount_points=["/run/secret"]).has_files
    make(tmp_path / "run/install.lock")
    assert list_directory(tmp_path, (), mount_points=["/run/secret"]).has_files


@pytest.mark.parametrize("is_immovable", [False, True])
def test_status_and_doctor_name_the_files_and_a_switchover_does_if_it_would_leave_that_behind(is_immovable):
    world = FailoverWorld.running()
    assert list(stray_data_findings(world.state, world.statuses)) == []
    (status,) = world.statuses.values()
    world.statuses[status.allocation] = replace(
        status, stray_files=("/srv/orders/1",), has_immovable_files=is_immovable
    )
    situation = Forecast(world.state, world.observed, world.at_ms).situation()

    (view,) = views_with_protection(situation)
    (finding,) = stray_data_findings(world.state, world.statuses)
    warnings = switchover_plan(situation, "shop", SwitchoverRequest()).text.warnings
    (forecast,) = about(predict(world, view.owner), "data").values()

    assert view.protection.label == "partly protected"
    assert len(warnings) == len(view.losses_of_a_move) == is_immovable
    for text in (*view.notices, *view.losses_of_a_move, finding.message, *warnings, forecast.message):
        assert "outside its volumes (/srv/orders/1)" in text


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

    assert name_stray_files(listing.files, ()) == ("/linked/file", "/replaced/file", "/rewritten/file")
