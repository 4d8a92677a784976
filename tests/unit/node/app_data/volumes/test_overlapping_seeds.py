"""A deploy whose new directory another deploy has created meanwhile does not drop its files in silence."""

from types import SimpleNamespace

import pytest

from node.app_data.volumes.api_operations import ProjectFiles, StorageService
from node.runtime.bind_source_inspection import PathInfo, PathKind
from orca.errors import ConflictError
from orca.model.sources.directories import NO_FILES, Seed
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import Cluster, bind

PATH = "/orca-projects/default/data"
SPECS = [make_spec(mounts=(bind(PATH),))]


def seeds(digest):
    return {PATH: Seed(digest=digest, archive=f"sha256:{1:064}")}


class Node:
    """The storage of a cluster in which the first seed creates the directory."""

    def __init__(self):
        self.exists = False
        cluster = Cluster.running()

        async def propose(command):
            return cluster.apply(command)

        replica = SimpleNamespace(state=cluster.state, fleet=cluster.fleet, propose=propose)
        clock = SimpleNamespace(wall=lambda: cluster.at_ms)
        files = ProjectFiles(seed=self._seed, review=None, sent_to=None)
        self.storage = StorageService("n-a", clock, replica, self._survey, files, "/orca-projects")

    async def _survey(self, _paths):
        return {"n-a": {PATH: PathInfo(kind=PathKind.DIRECTORY, has_data=True) if self.exists else PathInfo()}}

    async def _seed(self, _node, _request):
        is_created = not self.exists
        self.exists = True
        return is_created


async def test_later_deploy_stops_unless_it_has_nothing_to_lose():
    storage = Node().storage
    await storage.reserve(await storage.plan(SPECS, seeds("ann's")))

    with pytest.raises(ConflictError, match="the files of this one were not used"):
        await storage.plan(SPECS, seeds("bob's"))
    for digest in ("ann's", NO_FILES):
        assert not (await storage.plan(SPECS, seeds(digest))).seeds


async def test_directory_that_appears_after_the_plan_stops_the_deploy():
    storage = Node().storage
    later = await storage.plan(SPECS, seeds("bob's"))
    await storage.reserve(await storage.plan(SPECS, seeds("ann's")))

    with pytest.raises(ConflictError, match="the files of this one were not used"):
        await storage.reserve(later)
