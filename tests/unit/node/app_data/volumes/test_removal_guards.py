"""A volume or a copy of it is removed only if the nodes have just shown that nothing needs it."""

from types import SimpleNamespace

import pytest

from node.app_data.volumes.volume_inventory import FoundVolume
from node.app_data.volumes.volume_operations import VolumeOperations
from orca.errors import ConflictError
from tests.support.node.restores import ANN
from tests.unit.consensus.state.test_data_guards import spare_copy
from tests.unit.consensus.state.test_volume_cleanup import orphaned
from tests.unit.consensus.volume_cluster import DATA, A, B

INTACT = FoundVolume()
IN_USE = FoundVolume(containers=("by-hand",))


def operations(cluster, found):
    """`found` has what each node that responds reports of the volume."""

    async def collect(_request):
        return {node: {DATA: volume} for node, volume in found.items()}

    async def do_nothing(*_arguments):
        pass

    async def commit(command):
        assert not cluster.apply(command).error

    proposer = SimpleNamespace(stamp=cluster.proposer.stamp, commit=commit)
    context = SimpleNamespace(state=cluster.state, replica=cluster, ids=SimpleNamespace(fresh=lambda: "r1"))
    reader = SimpleNamespace(catch_up=do_nothing, observation=cluster.observation)
    return VolumeOperations(context, proposer, reader, SimpleNamespace(collect=collect), do_nothing)


async def test_volume_that_a_container_outside_orca_uses_is_not_removed():
    cluster = orphaned()
    with pytest.raises(ConflictError, match="in use by container by-hand"):
        await operations(cluster, {A: IN_USE}).remove(DATA, None, ANN, is_set_aside=False)
    assert cluster.leftovers() == []

    await operations(cluster, {A: INTACT}).remove(DATA, None, ANN, is_set_aside=False)
    assert cluster.leftovers() == [("delete", A)]


@pytest.mark.parametrize(
    ("found", "reason"),
    [
        ({B: INTACT}, "no other node that responds"),
        ({A: FoundVolume(is_lost=True), B: INTACT}, "no other node that responds"),
        ({A: INTACT, B: IN_USE}, "in use by container by-hand"),
    ],
    ids=["silent", "lost", "in use"],
)
async def test_copy_stays_unless_it_is_unused_and_another_has_just_been_seen(found, reason):
    cluster = spare_copy()
    with pytest.raises(ConflictError, match=reason):
        await operations(cluster, found).remove_copy(DATA, "b", None, ANN)
    assert cluster.leftovers() == []

    await operations(cluster, {A: INTACT, B: INTACT}).remove_copy(DATA, "b", None, ANN)
    assert cluster.leftovers() == [("delete", B)]
