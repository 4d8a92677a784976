"""Keep each preview in a pool within its budget, so that it runs out of space before the other projects do.

A preview's budget is how much its volumes may grow beyond the data that it started with.
Measuring that walks all its files, so between two measurements a cheap counter bounds what it can have written.

With quotas, the counter is the preview's own, and the kernel rejects a write that exceeds what is left. Without them,
the counter is that of the whole pool, and a preview that is found to be over its budget is stopped.
"""

import math
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import running_restore
from consensus.state.records.previews import PreviewRecord
from node.app_data.pool import subvolumes
from node.app_data.pool.file_system import Pool
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.space import MIB, PoolSpace
from node.app_data.volumes.transfer.local_volumes import disk_usage, on_disk
from node.core.tasks.wakeup import Wakeup
from node.runtime.volume_directory import write_durably
from orca.errors import ConflictError, OrcaError
from orca.model.ids import AllocationId, ProjectName
from orca.model.units import format_bytes

POLL_S: Final = 1.0
MEASURE_S: Final = 15.0
"""How soon deleted files return to the budget."""
PAUSE_PER_WALK: Final = 20
"""The pause after a measurement, as a multiple of its duration. Walking millions of files must not fill the time."""
UNUSED_S: Final = 60.0
"""Quotas stay on for this long without a preview, because a node that has just started does not know its previews."""
GROUPS_MAX: Final = 20_000
"""The kernel keeps the counts of many deleted snapshots in memory, until the quotas are turned off."""
_FIRST_SIZE: Final = "first-size"


@dataclass(kw_only=True)
class _Account:
    """The space of one live subvolume, and what follows from it. No I/O. `grown_bytes` is None until it is measured."""

    subvolume: bytes
    has_quota: bool
    counter_bytes: int
    budget_bytes: int = 0
    grown_bytes: int | None = None
    written_bytes: int = 0
    """By how much the counter has risen since the measurement."""
    measured_in: int = 0
    """The last transaction that had changed the subvolume at that time."""
    measure_at: float = 0.0
    limit_bytes: int | None = None

    @property
    def left_bytes(self) -> int:
        """What is certainly left of the budget. It is negative if the preview may have exceeded that."""
        return self.budget_bytes - (self.grown_bytes or 0) - self.written_bytes

    def count(self, counter_bytes: int) -> None:
        """Take a new reading of the counter."""
        self.written_bytes += max(0, counter_bytes - self.counter_bytes)
        self.counter_bytes = counter_bytes

    def needs_measuring(self, changed_in: int, now: float) -> bool:
        """Return whether the last measurement has become too inexact."""
        if self.grown_bytes is None or self.written_bytes > max(self.left_bytes, 16 * MIB):
            return True
        return changed_in != self.measured_in and now >= self.measure_at

    def shortage(self, space: PoolSpace, share_bytes: int) -> str:
        """Return why the preview is out of space; empty if it is not. `share_bytes` is its part of the pool's room."""
        grown_bytes = self.grown_bytes or 0
        if self.has_quota:  # the kernel rejects writes before the budget is quite reached
            is_over_budget = grown_bytes >= self.budget_bytes * 0.9
            is_pool_short = share_bytes < 16 * MIB
        else:
            is_over_budget = grown_bytes > self.budget_bytes
            is_pool_short = space.is_low and grown_bytes > space.negligible_bytes

        if is_over_budget:
            return (
                f"the preview has grown by {format_bytes(grown_bytes)}, and its budget is "
                f"{format_bytes(self.budget_bytes)}; to raise that, deploy it with `--budget SIZE`"
            )
        if is_pool_short:
            return "the preview has no room, because the rest of the pool is kept for other projects; free some space"
        return ""


class PreviewBudgets:
    """Measures and limits the previews among `stores`. `writers` returns the replicas that run on a project's volumes.

    `warnings` describes the previews that are out of space. Those in `stopped` must not run.
    """

    def __init__(
        self,
        pool: Pool,
        stores: Mapping[str, MemberStore],
        state: Callable[[], ClusterState],
        writers: Callable[[ProjectName], Collection[AllocationId]],
    ) -> None:
        self._pool = pool
        self._stores = stores
        self._state = state
        self._writers = writers
        self._accounts: dict[ProjectName, _Account] = {}
        self._disable_at = trio.current_time() + UNUSED_S
        self.warnings: dict[ProjectName, str] = {}
        self.stopped: set[ProjectName] = set()

    async def run(self, changed: Wakeup, publish: Callable[[], None]) -> None:
        """Run until cancelled. A preview waits for this to start, so it also runs whenever `changed` is notified."""
        while True:
            heard = changed.count
            await self.enforce()
            if self._accounts:
                publish()
            await trio.sleep(POLL_S / 10)
            await changed.wait(heard, POLL_S if self._state().project_copies else UNUSED_S)

    def may_start(self, project: ProjectName) -> bool:
        """Return whether a project is either not a preview, or has its budget in force."""
        if project not in self._state().project_copies:
            return True
        return project in self._accounts and self._accounts[project].grown_bytes is not None

    def may_grow(self, space: PoolSpace) -> bool:
        """Return whether the pool may grow. A preview that has yet to be stopped would take the new space too."""
        for project, account in self._accounts.items():
            if account.has_quota or account.grown_bytes is None:
                continue
            unseen_bytes = max(0, space.used - account.counter_bytes)
            if (project in self.stopped or unseen_bytes > account.left_bytes) and self._writers(project):
                return False
        return True

    async def enforce(self) -> None:
        """Bring the limits, `warnings` and `stopped` up to date."""
        previews = self._previews()
        has_quota = await self._prepare_quotas(is_needed=bool(previews))
        self._accounts = {project: account for project, account in self._accounts.items() if project in previews}
        self.warnings = {project: text for project, text in self.warnings.items() if project in previews}
        self.stopped.intersection_update(previews)

        for project, store in previews.items():
            try:
                await self._enforce_one(project, store, len(previews), has_quota=has_quota)
            except OrcaError as error:
                self.warnings[project] = f"its space budget cannot be checked: {error.message}"

    def _previews(self) -> dict[ProjectName, MemberStore]:
        previews = self._state().project_copies
        live = {store.record.group.project: store for store in self._stores.values() if store.record.has_live}
        return {project: store for project, store in live.items() if project in previews}

    async def _prepare_quotas(self, *, is_needed: bool) -> bool:
        """Have quotas on only while there are previews. Return whether they are on."""
        quotas = self._pool.quotas
        if quotas is None:
            return False
        if not is_needed:
            if trio.current_time() >= self._disable_at:
                with suppress(ConflictError):  # it is tried again
                    await on_disk(quotas.disable)
                    self._disable_at = math.inf
            return False

        self._disable_at = trio.current_time() + UNUSED_S
        with suppress(ConflictError):  # the previews are then kept within their budgets as on an older kernel
            if await on_disk(quotas.count_groups) > GROUPS_MAX:
                await on_disk(quotas.disable)
            if await on_disk(quotas.is_enabled):
                return True
            if await on_disk(quotas.enable):
                self._accounts.clear()  # the kernel counts from zero, and has no limits
                return True
        return False

    async def _enforce_one(self, project: ProjectName, store: MemberStore, previews: int, *, has_quota: bool) -> None:
        state = self._state()
        preview = state.project_copies.get(project)
        if preview is None:
            return
        live = await on_disk(subvolumes.describe, store.live)
        space = await on_disk(self._pool.measure)
        counter_bytes = await self._read_counter(store, has_quota=has_quota)

        account = self._accounts.get(project)
        if account is None or (account.subvolume, account.has_quota) != (live.id, has_quota):
            account = _Account(subvolume=live.id, has_quota=has_quota, counter_bytes=counter_bytes)
            self._accounts[project] = account
        account.count(counter_bytes)
        account.budget_bytes = preview.budget_bytes or _default_budget(preview, space, has_quota=has_quota)
        share_bytes = space.preview_room // previews

        # The data that it starts with is not charged to its budget, but must not fill the pool either.
        if not preview.has_data:
            await self._limit(store, account, share_bytes)
            return

        if running_restore(state, project) is not None:  # it may write all of that data again
            account.budget_bytes = max(account.budget_bytes, space.size)

        if account.needs_measuring(live.changed_in, trio.current_time()):
            await self._limit(store, account, min(account.left_bytes, share_bytes))
            await self._measure(store, account)
            share_bytes = (await on_disk(self._pool.measure)).preview_room // previews
        await self._limit(store, account, min(account.left_bytes, share_bytes))
        self._report(project, account, account.shortage(space, share_bytes))

    async def _read_counter(self, store: MemberStore, *, has_quota: bool) -> int:
        if has_quota and self._pool.quotas is not None:
            return await on_disk(self._pool.quotas.charged_bytes, store.live)
        return (await on_disk(self._pool.measure)).used

    async def _limit(self, store: MemberStore, account: _Account, allowed_bytes: int) -> None:
        limit_bytes = account.counter_bytes + max(0, allowed_bytes)
        if account.has_quota and self._pool.quotas is not None and limit_bytes != account.limit_bytes:
            await on_disk(self._pool.quotas.limit, store.live, limit_bytes)
            account.limit_bytes = limit_bytes

    async def _measure(self, store: MemberStore, account: _Account) -> None:
        # Without a commit, recent writes would count twice: in the files now, and in the counter later.
        await store.sync()
        began = trio.current_time()
        changed_in = (await on_disk(subvolumes.describe, store.live)).changed_in
        counter_bytes = await self._read_counter(store, has_quota=account.has_quota)
        size_bytes = await disk_usage(store.live)
        if size_bytes is None:
            raise ConflictError(f"cannot read {store.live}")
        first_bytes = await on_disk(_first_size, store, size_bytes)

        account.grown_bytes = max(0, size_bytes - first_bytes)
        account.counter_bytes = counter_bytes
        account.written_bytes = 0
        account.measured_in = changed_in
        now = trio.current_time()
        account.measure_at = now + max(MEASURE_S, PAUSE_PER_WALK * (now - began))

    def _report(self, project: ProjectName, account: _Account, shortage: str) -> None:
        self.stopped.discard(project)
        self.warnings.pop(project, None)
        if not shortage:
            return
        if not account.has_quota:
            self.stopped.add(project)
            shortage += ". Until then, the services that mount its volumes are stopped"
        self.warnings[project] = shortage


def _default_budget(preview: PreviewRecord, space: PoolSpace, *, has_quota: bool) -> int:
    """Return the budget of a preview that has asked for none. A migration may write all of its data again."""
    if not preview.is_rehearsal:
        return space.preview_bytes
    # With quotas, the kernel keeps the room of the other projects free whatever the budget is.
    capacity_bytes = space.size + space.spare
    return capacity_bytes if has_quota else capacity_bytes // 2


def _first_size(store: MemberStore, size_bytes: int) -> int:
    """Return the size that a preview had when it was first measured on this node, which may be now. Blocks."""
    file = store.directory / _FIRST_SIZE
    stored = file.read_bytes() if file.exists() else b""
    if stored.isdigit():
        return int(stored)
    write_durably(file, b"%d" % size_bytes)
    return size_bytes
