"""The steps by which a volume enters the pool."""

import pytest

from consensus.failover.ownership import Evidence
from consensus.failover.volume_changes import advance_change
from consensus.state.records.failover import VolumeChange
from consensus.state.records.volume_transfers import VolumeRef
from orca.model.failover.reports import ChangeReport, CopyReport
from tests.unit.consensus.failover.groups import group


@pytest.mark.parametrize("is_last_copy", [False, True])
def test_volume_enters_the_pool_only_with_the_writes_since_its_first_copy(is_last_copy):
    change = VolumeChange(id="c1", volumes=(VolumeRef(id="shop/uploads"),), is_switching=True)
    owner = CopyReport(group="g1", change=ChangeReport(change="c1", is_switched=is_last_copy))
    after = advance_change(group(change=change), change, Evidence(reports={"a": owner}, now_ms=0))
    assert ("shop/uploads" in after.volume_ids) is is_last_copy
