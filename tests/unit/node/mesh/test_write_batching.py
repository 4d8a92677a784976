"""Write sizes adapt to link throughput, so that urgent messages are not delayed."""

import pytest

from node.mesh.write_batching import BATCH_BYTES_MAX, BATCH_BYTES_MIN, BatchSizer


@pytest.mark.parametrize(
    ("bytes_per_s", "least", "most"),
    [(1e9, BATCH_BYTES_MAX, BATCH_BYTES_MAX), (20e6, 64 * 1024, 128 * 1024), (1e6, BATCH_BYTES_MIN, BATCH_BYTES_MIN)],
    ids=["loopback", "200 Mbit/s", "8 Mbit/s"],
)
def test_write_size_is_a_few_milliseconds_of_link_throughput(bytes_per_s: float, least: int, most: int) -> None:
    pace = BatchSizer()
    for _ in range(10):
        pace.record(pace.batch_bytes, pace.batch_bytes / bytes_per_s)
    assert least <= pace.batch_bytes <= most


def test_small_write_does_not_affect_the_throughput_estimate() -> None:
    pace = BatchSizer()
    before = pace.batch_bytes
    pace.record(1000, 0.0001)
    assert pace.batch_bytes == before
