"""A replica starts only on the directory that its node recorded."""

import shutil
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.commands import AcceptEmptyVolumes, ConfirmVolume, Reservation, ReserveVolumes
from consensus.state.commands.volume_transfers import ReportRefresh, SetFileStandby
from consensus.state.handlers.failover import put_failover_group
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.volumes.mounts import Mounts
from node.runtime.bind_source_inspection import inspect_path
from node.runtime.wasm.volume_backup import WasmVolumeData
from orca.errors import NotAvailableError
from orca.model.failover.settings import FailoverSpec
from orca.model.spec.service import MountSpec, RuntimeKind
from orca.model.volumes.storage import volumes_of
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import Cluster, bind


class Database:
    """Has started once on `directory`, which has a file."""

    @classmethod
    async def started(cls, root, kind, **fields):
        self = cls()
        self.directory = root / "default/data"
        self.directory.mkdir(parents=True)
        (self.directory / "rows").write_text("100")
        mount = bind(str(self.directory)) if kind == "bind" else MountSpec(target="/data", source="data")
        self.spec = make_spec(mounts=(replace(mount, **fields),))
        cluster = self.cluster = Cluster.running(self.spec)
        (volume,), node = volumes_of(self.spec), cluster.where()[0]
        wanted = Reservation(volume=volume.id, path=volume.path, nodes=(node,))
        cluster.apply(ReserveVolumes(at_ms=cluster.at_ms, reservations=(wanted,)))
        found = (await inspect_path(str(self.directory))).fingerprint
        cluster.apply(ConfirmVolume(at_ms=cluster.at_ms, volume=volume.id, node=node, fingerprint=found))
        self.mounts = Mounts(cluster, cluster, {RuntimeKind.DOCKER: WasmVolumeData(root)}, None, root, None, None)
        return self

    async def start(self, **options):
        await self.mounts.prepare(self.cluster.copies("default/web")[-1], self.spec, **options)

    def recreate(self, *files):
        """ext4 gives the new directory the old inode number."""
        shutil.rmtree(self.directory)
        self.directory.mkdir()
        for name in files:
            (self.directory / name).write_text("fresh")


@pytest.mark.parametrize("kind", ["bind", "named"])
@pytest.mark.parametrize("files", [(), ("PG_VERSION",)])
async def test_recreated_directory_blocks_its_service_until_the_user_accepts_it(tmp_path, kind, files):
    database = await Database.started(tmp_path, kind)
    await database.start()
    database.recreate(*files)
    with pytest.raises(NotAvailableError):
        await database.start()
    database.cluster.settle()
    assert database.cluster.where() == []

    database.cluster.order(AcceptEmptyVolumes, service="default/web")
    await database.start()
    assert database.cluster.where()
    assert [one.name for one in database.directory.iterdir()] == list(files)


@pytest.mark.parametrize("kind", ["bind", "named"])
async def test_directory_stays_the_same_when_its_files_owner_and_mode_change(tmp_path, kind):
    database = await Database.started(tmp_path, kind)
    (database.directory / "rows").unlink()
    database.directory.chmod(0o700)
    database.directory.rename(tmp_path / "away").rename(database.directory)
    await database.start()
    assert not any(record.lost for record in database.cluster.state.volumes.values())


@pytest.mark.parametrize("kind", ["bind", "named"])
async def test_volume_that_has_yet_to_be_mounted_from_the_pool_is_neither_used_nor_lost(tmp_path, kind):
    database = await Database.started(tmp_path, kind)
    cluster, (volume,) = database.cluster, volumes_of(database.spec)
    (node,) = cluster.where()
    group = FailoverGroup(id="g", project="default", settings=FailoverSpec(), members=(node,), owner=node)
    for volumes in ((), (VolumeRef(id=volume.id, path=volume.path),)):
        put_failover_group(cluster.state, replace(group, volumes=volumes), cluster.at_ms)

    await database.start(must_wait=True)
    with pytest.raises(NotAvailableError, match="not yet in its place"):
        await database.start()
    assert not cluster.state.volumes[volume.id].lost


async def test_directory_that_no_service_writes_may_be_replaced_but_not_by_an_empty_one(tmp_path):
    database = await Database.started(tmp_path, "bind", read_only=True)
    database.recreate("index.html")
    await database.start()
    database.recreate()
    with pytest.raises(NotAvailableError):
        await database.start()


@pytest.mark.parametrize("name", ["app.sock", "app.socket"])
@pytest.mark.parametrize("must_exist", [False, True])
async def test_system_path_that_this_host_lacks_is_created_unless_it_must_exist(tmp_path, name, must_exist):
    database = await Database.started(tmp_path, "named")
    missing = str(tmp_path / "run" / name)
    mount = replace(bind(missing), target="/run/app", read_only=True, must_exist=must_exist)
    spec = replace(database.spec, mounts=(*database.spec.mounts, mount))

    prepared = await database.mounts.prepare(database.cluster.copies("default/web")[-1], spec)

    assert [mount.target for mount in prepared.mounts] == ["/data", "/run/app"]
    assert (await inspect_path(missing)).exists is not must_exist


async def test_replica_does_not_start_on_an_emptied_volume_whose_standby_has_the_files(tmp_path):
    """It would create an empty database, which the next refresh would copy over the standby."""
    database = await Database.started(tmp_path, "named")
    cluster = database.cluster
    (source,) = cluster.where()
    target = next(node for node in cluster.state.nodes if node != source)
    timing = {"interval_ms": 60_000, "pause_max_ms": 500}
    cluster.order(SetFileStandby, volume="default/data", standby="s1", source=source, target=target, **timing)
    request = cluster.state.standbys["s1"].requests
    refresh = ReportRefresh(
        at_ms=cluster.at_ms, standby="s1", request=request, data_at_ms=1, main_volume="default/data"
    )
    assert not cluster.apply(refresh).error
    await database.start()

    (database.directory / "rows").unlink()
    with pytest.raises(NotAvailableError):
        await database.start()


def engine_with(*, writers=None, compose_writers=None):
    """Return an engine whose containers write to every volume. They map to their nodes, or to Compose's services."""

    async def find_writers(_project, _source):
        return writers or {}

    async def find_compose_writers(_name):
        return compose_writers or {}

    return SimpleNamespace(writers=find_writers, compose_writers=find_compose_writers)


@pytest.mark.parametrize(
    ("engine", "reason"),
    [
        (engine_with(writers={"old": "n-removed"}), "a container of a removed node still writes"),
        (engine_with(compose_writers={"old": "web"}), "of Docker Compose still writes"),
    ],
    ids=["removed node", "compose"],
)
async def test_replica_does_not_start_beside_a_writer_that_orca_no_longer_manages(tmp_path, engine, reason):
    database = await Database.started(tmp_path, "named")
    cluster = database.cluster
    cluster.state.volumes["default/data"] = replace(cluster.state.volumes["default/data"], engine_name="shop_data")
    database.mounts = Mounts(cluster, cluster, {}, engine, tmp_path, None, None)
    with pytest.raises(NotAvailableError, match=f"{reason}.*`docker stop old`"):
        await database.start()


async def test_missing_directory_is_not_created_unless_the_deploy_has_checked_every_node(tmp_path):
    spec = make_spec(mounts=(bind(str(tmp_path / "data")),))
    cluster = Cluster.running(spec)
    mounts = Mounts(cluster, cluster, {}, None, tmp_path / "node/files", None, None)
    (tmp_path / "node").mkdir()
    with pytest.raises(NotAvailableError, match="does not exist on this node"):
        await mounts.prepare(cluster.copies("default/web")[0], spec)
    assert not (tmp_path / "data").exists()
