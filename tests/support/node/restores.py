"""A cluster whose pool and repository only say what they have, for planning and following restores."""

from types import SimpleNamespace

from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.restores import ReportRestore
from consensus.state.commands.volume_transfers import RemoveVolume, ReportCleanup
from node.app_data.backups.repository.catalog import Manifest, Part
from node.app_data.history.rpc import FoundSnapshot, HistoryReply, pin_last_data
from node.app_data.restores.sources import SourceFinder
from node.services.restores.operations import RestoreOperations
from node.services.restores.prerequisites import Prerequisites
from orca.errors import NotAvailableError
from orca.model.access.roles_and_ca_states import Author
from orca.model.failover.reports import SnapshotId
from orca.model.images.pins import image_of
from orca.model.replicas.allocation import Phase
from orca.model.restores.views import RestorePhase, RestoreRequest, SourceKind, VolumeSource
from tests.support.consensus.scheduler.failover_world import FailoverWorld

ANN = Author(actor="ann")
KEPT = SnapshotId(9, 9)


async def allow_ports(_specs):
    """Stands for hosts without firewall rules."""


class RestoreWorld(FailoverWorld):
    """`snapshots` has the time of each snapshot, and `stored` that of each volume's backup. Either can be an error.

    No snapshot has the `absent` volumes, and the replicas of the services in `never_ready` do not become ready.
    No node has the `lost` images, blobs and host paths. The snapshots have every volume that was ever in the pool.
    """

    absent = never_ready = lost = frozenset()

    @classmethod
    def running(cls, *specs, schema=SCHEMA, **options):
        world = super().running(*specs, schema=schema, **options)
        world.pooled = set(world.group.volume_ids) if world.state.failover else set()
        world.snapshots, world.stored = [world.at_ms], {}
        for volume in list(world.state.volumes.values()):
            for node in {home.node for home in volume.homes}:
                world.apply(ConfirmVolume(at_ms=world.at_ms, volume=volume.id, node=node, fingerprint="inode=1"))
        sources = SourceFinder(
            state=lambda: world.state,
            clock=world,
            history=SimpleNamespace(call=world._ask_owner),
            repository=SimpleNamespace(find=world._search_repository, named=world._named_backup),
        )
        world.operations = RestoreOperations(
            replica=world,
            proposer=world.proposer,
            sources=sources,
            check_revisions=lambda *_: None,
            check_ports=allow_ports,
            prerequisites=Prerequisites(
                image_problem=world._image_problem, fetch_blobs=world._fetch_blobs, missing_paths=world._missing_paths
            ),
        )
        return world

    @property
    def restore(self):
        return self.state.restores["shop"]

    def report(self, one, phase, **fields):
        """A replica that has ended stays so."""
        if one not in self.statuses or self.statuses[one].phase not in {Phase.COMPLETED, Phase.FAILED}:
            is_ready = fields.pop("is_ready", False) and self.state.allocations[one].service not in self.never_ready
            super().report(one, phase, is_ready=is_ready, **fields)

    async def _ask_owner(self, _node, query):
        if isinstance(self.snapshots, Exception):
            raise self.snapshots
        self.pooled |= self.group.volume_ids
        entries = tuple(volume.partition("/")[2] for volume in sorted(self.pooled))
        entries = tuple(name for name in entries if name not in self.absent)
        if query.snapshot is None and query.at_ms is None:
            self.snapshots.append(self.at_ms)
            query = replace(query, at_ms=self.at_ms)
        if query.snapshot is not None:
            return HistoryReply(found=FoundSnapshot(snapshot=query.snapshot, at_ms=0, entries=entries))
        at_ms = max((taken for taken in self.snapshots if taken <= query.at_ms), default=None)
        return HistoryReply(found=at_ms and FoundSnapshot(snapshot=SnapshotId(1, at_ms), at_ms=at_ms, entries=entries))

    async def _image_problem(self, spec):
        return f"the image {image_of(spec)}" if image_of(spec) in self.lost else ""

    async def _fetch_blobs(self, digests):
        if self.lost.intersection(digests):
            raise NotAvailableError("no node has it")

    async def _missing_paths(self, paths):
        return [path for path in paths if path in self.lost]

    async def _search_repository(self, wanted, at_ms, _warn):
        if isinstance(self.stored, Exception):
            raise self.stored
        found = [(one, self.stored[one.origin]) for one in wanted if self.stored.get(one.origin, at_ms + 1) <= at_ms]
        return [
            VolumeSource(volume=one.volume, origin=one.origin, kind=SourceKind.BACKUP, at_ms=made, part="p")
            for one, made in found
        ]

    async def _named_backup(self, backup_id):
        parts = (
            Part(id="p", kind="volume", name=name, at_ms=made, until_ms=made) for name, made in self.stored.items()
        )
        return Manifest(
            id=backup_id, cluster="c", since_ms=0, at_ms=0, recipient="", is_complete=True, parts=tuple(parts)
        )

    async def remove_volume(self, volume):
        self.pooled |= self.group.volume_ids
        snapshot_at_ms = await pin_last_data(self.operations.sources.history, self.state, volume)
        self.order(RemoveVolume, volume=volume, removal=f"r{self.at_ms}", snapshot_at_ms=snapshot_at_ms)
        self.run()

    def finish_cleanups(self):
        for key in list(self.state.leftovers):
            self.apply(ReportCleanup(at_ms=self.at_ms, leftover=key))
        self.run()

    async def plan_restore(self, **request):
        return await self.operations.plan("shop", RestoreRequest(**request), ANN)

    async def begin(self, **request):
        await self.operations.restore("shop", RestoreRequest(**request), ANN)
        self.run()

    def report_work(self, sources=None, **fields):
        """Report that the present phase is done for `sources`, by default all. Return the outcome."""
        restore, sources = self.restore, self.restore.pending if sources is None else sources
        kept = [replace(one, snapshot=KEPT, at_ms=self.at_ms) if one.snapshot else one for one in sources]
        report = ReportRestore(
            at_ms=self.at_ms,
            project="shop",
            restore=restore.id,
            phase=restore.phase,
            finished=tuple(source.key for source in sources),
            kept=tuple(kept) if restore.phase is RestorePhase.KEEPING else (),
        )
        outcome = self.apply(replace(report, **fields))
        self.run()
        return outcome

    async def complete(self, **request):
        await self.begin(**request)
        self.report_work()
        self.report_work()
        assert (self.restore.phase, self.restore.failure) == (RestorePhase.DONE, "")

    def running_code(self):
        """Return the `VERSION` that the replicas of each running service have."""
        wanted = [one for one in self.state.allocations.values() if one.desired.value == "running"]
        return {self.state.spec_of(one).name: self.state.spec_of(one).env.get("VERSION") for one in wanted}
