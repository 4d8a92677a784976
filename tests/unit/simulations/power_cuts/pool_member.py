"""The real history and restores of a pool's member, on the modelled disk and the modelled sender of a simulated one."""

from pathlib import PurePath
from types import SimpleNamespace

import trio
from msgspec.structs import replace

from node.app_data.history import keeper, snapshot_restore
from node.app_data.history.bind_watcher import BindWatcher
from node.app_data.pool.member_record import Restored
from node.app_data.pool_members.member import CHANGE_TIMEOUT_S, Member
from node.app_data.replication.patience import RecentDelays
from node.app_data.replication.rounds import Rounds
from node.app_data.replication.sender import Sender
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError
from orca.model.failover.settings import WriteHold
from orca.model.restores.views import RestorePhase

DISK_S = 0.4
"""How long each step of a replacement takes. That is longer than a tick, so the power can fail between any two."""
_ROOMY = SimpleNamespace(is_low=False, is_full=False, used=0, history_bytes=2**30)


def model_disk_access(monkeypatch):
    """Replace the two functions through which the real classes would reach a disk or an engine directly."""

    async def on_disk(function, *arguments):
        return function(*arguments)

    async def wait_until_unused(shared, volumes):
        daemon = shared.transfers
        project = volumes[0].id.partition("/")[0]
        await daemon.until(lambda: not daemon.host.containers.is_volume_in_use(project))

    monkeypatch.setattr(keeper, "on_disk", on_disk)
    monkeypatch.setattr(snapshot_restore, "wait_until_unused", wait_until_unused)


class Store:
    """Stands for a `MemberStore` in a pool that has plenty of space."""

    def __init__(self, machine, directory):
        self.directory = directory
        self.pool = SimpleNamespace(mount=machine.mount, space=_ROOMY, undo_reserve=SimpleNamespace(is_released=False))

    @property
    def record(self):
        return self.directory.record

    async def update(self, change):
        self.directory.store(change(self.record))

    async def delete_replacement(self):
        """A replacement takes no space here."""

    def path_of(self, _snapshot):
        return SimpleNamespace(iterdir=lambda: [PurePath("data")])


class WaitingSender(Sender):
    """Only the methods that wait for snapshots run. The simulated sender takes and sends them."""

    failure = ""

    def __init__(self, shipping, store, progress):
        self.shipping = shipping
        self._store = store
        self._progress = progress
        self._round_may_be_due = self._offer_may_be_due = Wakeup()
        self._rounds = Rounds(store, shipping, clock=None)


class ModelledRestore(snapshot_restore.SnapshotRestore):
    """Models the steps that need btrfs."""

    async def _is_pool_low(self):
        return False

    async def _replace(self, _group, work):
        daemon = self.shared.transfers
        directory = self.store.directory
        source = work.sources[0]
        origin = daemon.machine.directories.get(source.group)
        if origin is None or source.snapshot not in origin.record.intact_snapshots:
            raise ConflictError("the snapshot is no longer in its pool")
        writes = origin.snapshots[source.snapshot]
        await trio.sleep(DISK_S)

        if origin is directory:
            directory.store(replace(directory.record, restored=Restored(source.snapshot, directory.record.newest)))
        directory.live.writes = writes
        await trio.sleep(DISK_S)
        directory.live.sync()

        if daemon.site.fails_to_replace and work.phase is RestorePhase.REPLACING:
            raise ConflictError("the restored data cannot be mounted")


class PoolMember(Member):
    """Only the methods that keep and confirm data run. The `simulated` member follows the group."""

    def __init__(self, daemon, simulated):
        self.simulated = simulated
        self._context = daemon
        self._shared = SimpleNamespace(transfers=daemon, ownership=daemon)
        self._progress = daemon.progress
        self._delays = RecentDelays()
        self.store = Store(daemon.machine, simulated.directory)
        self.history = keeper.HistoryKeeper(daemon, self.store, self._in_use, dropped=lambda: None)
        self.sender = None
        self.restore = ModelledRestore(
            shared=self._shared,
            store=self.store,
            mounts=None,
            mounting=trio.Lock(),
            binds=BindWatcher(daemon, self.store, None),
            keep=self._keep,
            make_room=self._make_room,
            confirm=self._confirm_work,
        )

    def follow_sender(self):
        """Begin and end `sender` with the simulated one."""
        simulated = self.simulated.sender
        if simulated is None:
            self.sender = None
        elif self.sender is None or self.sender.shipping is not simulated.shipping:
            self.sender = WaitingSender(simulated.shipping, self.store, self._progress)

    async def _confirm_work(self):
        group = self.store.record.group
        hold = WriteHold(project=group.project, group=group.id, epoch=group.epoch, timeout_s=CHANGE_TIMEOUT_S)
        await self._confirm_own(hold, None)
