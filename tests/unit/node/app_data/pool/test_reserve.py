"""A reserve counts as released only for the undo that needed it, because that undo may then drop snapshots."""

import pytest
import trio
from structlog.testing import capture_logs

from node.app_data.pool.reserve import DATA_BYTES, RENEWAL_S, Reserve


@pytest.fixture
def file(tmp_path, monkeypatch):
    """Return the path of a reserve without metadata, which few file systems other than btrfs could hold."""
    monkeypatch.setattr("node.app_data.pool.reserve.METADATA_BYTES", 0)
    return tmp_path / "reserve"


async def test_space_stays_free_until_the_release_ends(file, autojump_clock):
    reserve = Reserve(file)
    await reserve.renew()
    assert file.stat().st_size == DATA_BYTES

    await reserve.release()
    await reserve.renew()
    assert reserve.is_released
    assert not file.exists()

    reserve.end_release()
    assert not reserve.is_released
    await reserve.renew()
    assert file.stat().st_size == DATA_BYTES


async def test_failed_renewal_ends_the_release_and_is_reported_and_retried(file, autojump_clock):
    reserve = Reserve(file)
    await reserve.release()
    file.parent.rmdir()

    await trio.sleep(RENEWAL_S)
    with capture_logs() as logs:
        await reserve.renew()
    assert not reserve.is_released
    assert [(entry["log_level"], entry["file"]) for entry in logs] == [("warning", str(file))]

    file.parent.mkdir()
    await trio.sleep(RENEWAL_S)
    await reserve.renew()
    assert file.stat().st_size == DATA_BYTES
