"""A protected group whose owner `a` has the standbys `b` and `c`."""

from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from orca.model.failover.reports import SnapshotId
from orca.model.failover.settings import FailoverSpec

VERSION, EPOCH, MOUNT = 9, 5, "mount-a"
_GROUP = FailoverGroup(
    id="g1",
    project="shop",
    settings=FailoverSpec(),
    members=("a", "b", "c"),
    owner="a",
    volumes=(VolumeRef(id="shop/data"),),
    version=VERSION,
    epoch=EPOCH,
    mount=MOUNT,
    ancestors=(SnapshotId(1, 7),),
    synchronous=("b", "c"),
    guarantors=("b", "c"),
    is_protected=True,
    is_asynchronous=False,
    has_had_standby=True,
)


def group(**changes):
    return replace(_GROUP, **changes)


def snapshots(*numbers):
    return tuple(SnapshotId(EPOCH, number) for number in numbers)
