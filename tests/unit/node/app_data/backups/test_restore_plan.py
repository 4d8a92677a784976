"""What a backup covers, and how a restored cluster gets it back before anything starts."""

import pytest
from msgspec.structs import replace

from consensus.postgres.group import PostgresGroup
from consensus.scheduler.placement.node_snapshot import snapshot_node
from consensus.state.commands import AdmitNode, ConfirmVolume, RemoveNode
from consensus.state.commands.backups import ClaimRepository, RecordRestoreProgress, SetBackupRepository
from consensus.state.queries.backups import item_name
from consensus.state.records.backup_repository import (
    ItemStatus,
    RepositoryRecord,
    RepositorySettings,
    RepositoryStatus,
    RestoreProgress,
)
from consensus.state.records.backups import BackupsRecord
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from consensus.state.records.volumes import VolumeHome, VolumeRecord
from node.app_data.backups.coverage import coverage, groups
from node.app_data.backups.repository.catalog import Base, Bundle, Catalog, Manifest, Part
from node.app_data.backups.repository.restore_plan import choose_target, is_wanted, restore_items
from node.app_data.backups.repository.verification_plan import trials
from node.app_data.backups.repository.wal_positions import Mark
from node.runtime.bind_source_inspection import PathKind
from orca.errors import NotAvailableError
from orca.model.failover.settings import FailoverSpec
from orca.model.postgres import PostgresSpec
from orca.model.spec.service import MountKind, MountSpec
from orca.model.spec.volume_backup import SavingSpec
from orca.model.volumes.storage import pinned_volumes
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

DATA = MountSpec(target="/data", source="data")
STAMP = {"at_ms": 1, "actor": "ann"}


def running(*specs):
    world = World(nodes=[make_node("a"), make_node("b")])
    for node in world.nodes:
        world.apply(AdmitNode(node=node.id, name=node.name, at_ms=1))
    world.put(*specs)
    world.settle()
    for one in list(world.state.allocations.values()):
        for volume in pinned_volumes(world.state.spec_of(one), one.slot):
            mark = f"{PathKind.FILE.value}:1" if volume.path else "docker:1"
            world.apply(ConfirmVolume(at_ms=1, volume=volume.id, node=one.node, fingerprint=mark, path=volume.path))
    return world


def backup_of(copies):
    parts = tuple(Part(id=one, kind="volume", name="default/data", copy=one, at_ms=1) for one in copies)
    return Manifest(id="b", cluster="c", since_ms=0, at_ms=1, recipient="", is_complete=True, parts=parts)


def items_of(world, copies):
    catalog = Catalog([])
    catalog.snapshots = {one: f"snapshot {one}" for one in copies}
    return tuple(restore_items(world.state, backup_of(copies), catalog))


@pytest.mark.parametrize(("at", "at_ms"), [("", 9000), ("1970-01-01T00:00:05Z", 5000), ("b", 0)])
def test_postgres_is_restored_to_the_end_of_its_wal_or_to_a_time_but_not_beyond_a_named_backup(at, at_ms):
    backup, catalog = backup_of(["1"]), Catalog([])
    mark = Mark(system="7", segment_bytes=2**24, timeline=1, tail=8, end=9, until_ms=9000, service="default/web")
    base = Base(id="1", kind="volume", name="default/data", at_ms=1, until_ms=2, start=1, end=2)
    names = {"id": "w", "cluster": "c", "volume": "default/data", "copy": "1"}
    catalog.bundles = {"w": Bundle(**names, since_ms=0, at_ms=1, start=1, mark=mark, parts=(base,))}
    catalog.backups, catalog.snapshots = [backup], {"1": "snapshot"}
    (item,) = restore_items(running(make_spec(mounts=(DATA,))).state, backup, catalog, at)
    assert (item.wal, item.at_ms) == ("w" if at_ms else "", at_ms)


def test_every_volume_with_data_is_either_backed_up_or_named():
    mounts = (
        DATA,
        MountSpec(target="/cache", source="cache", is_data=False),
        MountSpec(target="/nfs", source="nfs", shared=True),
        MountSpec(target="/media", source="media"),
        MountSpec(target="/app.db", source="/srv/app.db", kind=MountKind.BIND),
    )
    world = running(make_spec(mounts=mounts), make_spec("old", mounts=(MountSpec(target="/old", source="old"),)))
    world.remove("default/old")
    world.stop("default/web")
    copies, left_out = coverage(world.state, ["med*"])
    assert [one.volume for one in copies] == ["default/data", "default/srv-app-db-fe9a0340"]
    assert [one.split()[-1] for one in left_out] == ["default/media", "default/nfs", "default/old"]


def test_files_cover_only_what_running_services_ask_for():
    shared = MountSpec(target="/nfs", source="nfs", shared=True)
    file = MountSpec(target="/app.db", source="/srv/app.db", kind=MountKind.BIND)
    world = running(
        make_spec(mounts=(DATA, shared, file), backup=SavingSpec()),
        make_spec("other", mounts=(MountSpec(target="/other", source="other"),)),
    )
    copies, left_out = coverage(world.state, by_default=False)
    assert [copy.volume for copy in copies] == ["default/data", "default/nfs", "default/srv-app-db-fe9a0340"]
    assert [label.split()[-1] for label in left_out] == ["default/other"]
    world.stop("default/web")
    world.settle()
    assert not coverage(world.state, by_default=False)[0]


def test_copies_with_the_same_replica_number_get_different_names():
    world = running(make_spec())
    homes = tuple(VolumeHome(service=f"default/{one.name}", slot=0, node=one.id) for one in world.nodes)
    assert [item_name(world.state, VolumeRecord(id="v", homes=homes), one.id) for one in world.nodes] == ["1@a", "1@b"]


def test_only_the_primary_is_backed_up_and_verified_whatever_its_slot():
    world = running(make_spec(mounts=(DATA,), replicas=2))
    record, (standby, primary) = world.record(), (one.node for one in world.copies())
    revision = replace(record.current, spec=replace(record.spec, replicas=1, postgres=PostgresSpec(standbys=1)))
    world.state.services[record.id] = replace(record, revisions=(revision,))
    world.state.postgres[record.id] = PostgresGroup(
        id="g", password="", volumes=("default/data",), members={standby: 0, primary: 1}, primary=primary
    )
    assert [(one.name, one.node) for one in coverage(world.state, ())[0]] == [("1", primary)]
    assert [(one.home, one.missing) for one in trials(world.state, backup_of(["1"]))] == [(primary, ())]


def test_each_replica_gets_its_own_data_on_a_node_of_its_own():
    world = running(make_spec(mounts=(DATA,), replicas=2))
    items = items_of(world, ["2"])
    by_slot = [next(item for item in items if item.source == one.node) for one in world.copies()]
    assert [one.snapshot for one in by_slot] == ["", "snapshot 2"]
    assert not any(is_wanted(world.state, one) for one in items)
    world.apply(AdmitNode(node="n-new", name="new", at_ms=1))
    for node in world.nodes:
        world.apply(RemoveNode(node=node.id, is_forced=True, request_id=node.id, **STAMP))
    assert all(is_wanted(world.state, one) for one in items)

    other, namesake = (snapshot_node(replace(make_node(name), id=f"new-{name}"), None) for name in ("x", "a"))
    assert choose_target(world.state, RestoreProgress(pending=items), items[0], [other, namesake]) == "new-a"
    progress = RestoreProgress(pending=(replace(items[0], target="new-a"), items[1]))
    assert choose_target(world.state, progress, items[1], [namesake, other]) == "new-x"
    with pytest.raises(NotAvailableError):
        choose_target(world.state, progress, items[1], [namesake])


def test_nothing_is_placed_during_a_restore_and_only_its_runner_ends_it():
    world = running(make_spec("other"))
    first, second = (one.id for one in world.nodes)
    record = RepositoryRecord(
        settings=RepositorySettings(url="/r"), since_ms=1, runner=first, restore=RestoreProgress()
    )
    world.state.backups = BackupsRecord(repository=record)
    world.put(make_spec())
    world.at_ms += 86_400_000
    world.settle()
    assert not world.copies()
    assert world.apply(SetBackupRepository(runner=first, request_id="off", **STAMP)).error == "conflict"
    world.apply(ClaimRepository(at_ms=1, since_ms=1, runner=second, previous=first))
    assert world.apply(RecordRestoreProgress(at_ms=1, since_ms=1, runner=first)).error == "conflict"

    world.apply(RecordRestoreProgress(at_ms=world.at_ms, since_ms=1, runner=second))

    world.settle()
    assert world.record().rollout.state.value == "completed"


def test_volumes_of_a_pool_are_backed_up_together_after_its_postgres():
    def grouped():
        copies = [copy._replace(node="n-a") for copy in coverage(state)[0]]
        return [[copy.volume.partition("/")[2] for copy in group] for group in groups(state, copies)]

    targets = {"files": "/files", "rows": "/var/lib/postgresql/data", "tables": "/tables"}
    specs = [make_spec(name, mounts=(MountSpec(target=target, source=name),)) for name, target in targets.items()]
    state = running(*specs).state
    assert grouped() == [["files"], ["rows"], ["tables"]]
    volumes = tuple(VolumeRef(id=f"default/{name}") for name in targets)
    state.failover["default"] = FailoverGroup(
        id="g", project="default", settings=FailoverSpec(), members=("n-a",), owner="n-a", volumes=volumes
    )
    assert grouped() == [["rows", "files", "tables"]]
    methods = {"rows": "snapshot", "tables": "postgres"}
    status = RepositoryStatus(
        copies=tuple(ItemStatus(volume=f"default/{name}", copy="1", method=method) for name, method in methods.items())
    )
    record = RepositoryRecord(settings=RepositorySettings(url="/r"), since_ms=1, runner="n-a", status=status)
    state.backups = BackupsRecord(repository=record)
    assert grouped() == [["tables", "files", "rows"]]


def test_late_report_does_not_reopen_a_restore_that_has_ended():
    """Its volumes would be overwritten again, although their services have run since."""
    world = running(make_spec())
    runner = world.nodes[0].id
    record = RepositoryRecord(settings=RepositorySettings(url="/r"), since_ms=1, runner=runner)
    world.state.backups = BackupsRecord(repository=record)
    report = RecordRestoreProgress(at_ms=1, since_ms=1, runner=runner, progress=RestoreProgress())
    assert "has ended" in world.apply(report).message
    assert world.state.backups.repository == record
