"""Follow an owner's live data with patches on real btrfs, and check each patched copy against it."""

import random
from collections import Counter
from contextlib import ExitStack, asynccontextmanager

import trio

from node.app_data.pool import btrfs, subvolumes
from node.app_data.pool.file_system import Pool
from node.app_data.replication.patches.comparison import find_difference
from node.app_data.replication.patches.limits import NeedsSnapshotError
from node.app_data.replication.patches.patcher import Patcher
from node.app_data.replication.patches.stream import patched_stream
from tests.support.file_operations import describe
from tests.support.snapshot_copies import Copy, differences, mounted_btrfs, replicating


class PatchRounds:
    """The patches of a `Project` since its newest snapshot. A round ends with a patch, or else with a snapshot."""

    def __init__(self, project, rng):
        self.project, self.rng = project, rng
        self.patches = []
        self.patch_count = 0
        self.refusals = Counter()
        """How often the patcher has asked for a snapshot, by its reason."""
        self._patcher = None
        self._copy_count = 0

    @property
    def volume(self):
        return self.project.owner.volume

    @property
    def share_of_patches(self):
        return self.patch_count / (self.patch_count + self.refusals.total())

    async def take_snapshot(self):
        """Send a snapshot, from which the next patches start. The live data may be changing."""
        await self.project.standby.write(*await self.project.stream(as_increment=self.rng.random() < 0.5))
        self._patcher = Patcher(self.project.owner.live, self._newest_on(self.project.owner))
        self.patches = []

    async def make_patch(self):
        """Return whether the patcher has made the next patch."""
        previous = self._patcher.transaction
        try:
            patch = await trio.to_thread.run_sync(self._patcher.next_patch)
        except NeedsSnapshotError as error:
            self.refusals[str(error)] += 1
            return False
        assert patch.transaction > previous or patch == (previous, b"")
        self.patches.append(patch.commands)
        self.patch_count += 1
        return True

    async def apply_patches(self, copy, name=None):
        """Return a new snapshot with all patches."""
        self._copy_count += 1
        name = name or f"patched-{self._copy_count}"
        base = subvolumes.describe(self._newest_on(copy))
        await copy.write(patched_stream(name, base.received_id or base.id, self.patches))
        return copy.snapshots / name

    @asynccontextmanager
    async def patched_copy(self):
        """Yield the standby's snapshot with all patches, and then delete it."""
        patched = await self.apply_patches(self.project.standby)
        yield patched
        await btrfs.run("btrfs", "subvolume", "delete", patched)

    async def check(self, *, against_a_snapshot=False):
        """Assert that the patches give the live data. A new snapshot must then pass a standby's comparison too."""
        async with self.patched_copy() as patched:
            assert [path.name for path in patched.iterdir()] == ["volume"]
            assert differences(describe(self.volume), describe(patched / "volume")) == {}
            if against_a_snapshot:
                await self.compare_with_a_new_snapshot(patched)

    async def compare_with_a_new_snapshot(self, patched):
        base = self._newest_on(self.project.standby)
        await self.take_snapshot()
        assert find_difference(base, patched, self._newest_on(self.project.standby)) == ""

    async def finish_round(self):
        """Send and check a patch, or else send a snapshot. Return whether it was a patch."""
        is_patch = await self.make_patch()
        if is_patch:
            await self.check()
        else:
            await self.take_snapshot()
        return is_patch

    async def finish_with_a_comparison(self):
        assert await self.make_patch(), self.refusals
        await self.check(against_a_snapshot=True)

    async def commit_for_another_project(self):
        with (self.project.owner.live.parent / "neighbour").open("ab") as file:
            file.write(b"its own data")
        await btrfs.run("sync", "-f", self.volume)

    async def take_over(self):
        """Let the standby continue from its patches. The former owner gets them too, as another standby would."""
        project = self.project
        for copy in (project.standby, project.owner):
            await self.apply_patches(copy, str(project.newest + 1))
        project.newest += 1
        await project.continue_from(project.newest, on_standby=True)
        await self.take_snapshot()

    def _newest_on(self, copy):
        return copy.snapshots / str(self.project.newest)


@asynccontextmanager
async def patch_rounds(directory, seed=0):
    """Yield the rounds of an empty volume. The lowest bits of `seed` choose the kind of file system."""
    node_bytes = 16384 if seed & 1 else 4096
    lacks_checksums = {"owner": seed & 2, "standby": seed & 4}

    # A pool can also be a directory in the host's own btrfs, which may compress or be old.
    compression = ["compress=zstd"] if seed & 8 else []
    features = "^no-holes" if seed & 16 else "no-holes"

    with ExitStack() as mounts:
        copies = []
        for name in ("owner", "standby"):
            options = ["nodatasum"] if lacks_checksums[name] else compression
            root = mounts.enter_context(mounted_btrfs(directory / name, node_bytes, features, options))
            copies.append(Copy(Pool(root, None, 0)))
        async with replicating(*copies) as project:
            rounds = PatchRounds(project, random.Random(seed))
            await rounds.take_snapshot()
            yield rounds
