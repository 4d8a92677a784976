"""An adoption replaces no data of Orca's, and its reversal starts no second writer."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.records.volumes import VolumeLocation
from node.app_data.volumes.compose_adoption import ComposeAdoption
from orca.errors import ConflictError, InvalidRequestError
from orca.model.projects.compose_adoption import Adoption, AdoptRequest
from tests.unit.consensus.state.test_volume_cleanup import orphaned
from tests.unit.consensus.volume_cluster import DATA, A, VolumeCluster

CONTAINER = SimpleNamespace(id="c1", volumes={}, writes=("shop_data",))


class Engine:
    """Has the Compose project `shop`. It can neither stop nor start a container, so a test fails if that is tried."""

    async def volumes(self):
        return {"shop": {"data": "shop_data"}, "blog": {"data": "blog_data"}}

    async def names(self):
        return ["shop", "blog"]

    async def containers(self, _name):
        return (CONTAINER,)

    async def written_by_orca(self, _project):
        return {"shop_data"}


def adoption_in(cluster):
    return ComposeAdoption(A, "a", cluster, cluster, Engine(), None)


async def adopt(cluster, docker_volume="shop_data"):
    await adoption_in(cluster).adopt("shop", AdoptRequest(project="default", volumes={"data": docker_volume}))


async def test_volume_of_another_compose_project_is_not_adopted():
    with pytest.raises(InvalidRequestError, match="no such Compose volume"):
        await adopt(orphaned(), "blog_data")


async def test_volume_that_a_service_uses_is_not_replaced():
    with pytest.raises(ConflictError, match="is in use"):
        await adopt(VolumeCluster.running())


async def test_volume_that_is_lost_is_not_replaced():
    cluster = orphaned()
    lost = VolumeLocation(node=A, node_name="a", lost_at_ms=1)
    cluster.state.volumes[DATA] = replace(cluster.state.volumes[DATA], locations=(lost,))
    with pytest.raises(ConflictError, match="recorded as lost"):
        await adopt(cluster)


async def test_original_containers_do_not_start_while_a_replica_writes_to_their_volume():
    with pytest.raises(ConflictError, match="still writes to shop_data"):
        await adoption_in(orphaned()).revert("shop", Adoption(project="default", containers=(CONTAINER,)))
