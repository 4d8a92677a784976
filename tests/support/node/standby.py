"""A standby record for the tests of volume transfers."""

from consensus.state.records.volume_transfers import FileStandbyRecord, VolumeRef

STANDBY = FileStandbyRecord(
    id="copy",
    volumes=(VolumeRef(id="shop/data"),),
    source="n-a",
    source_name="a",
    target="n-b",
    target_name="b",
    interval_ms=1000,
    pause_max_ms=1000,
    since_ms=0,
)
