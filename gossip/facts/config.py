"""Timing and size limits for the facts protocol."""

import msgspec

KEY_BYTES_MAX = 128
"""A key is a short path such as `allocation/web-1/health`."""
VALUE_BYTES_MAX = 64 * 1024
"""Values larger than a packet go over a stream; anything larger than this belongs elsewhere."""
VERSION_MAX = 2**62
"""Higher versions and incarnations are rejected, so that incrementing one never overflows 64 bits."""


class FactsConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Settings for the facts protocol. Times are in seconds and sizes in bytes.

    `push_interval_s`, `push_fanout`, `push_multiplier`: updates are pushed to `push_fanout` peers per interval,
    `push_multiplier` x log10(n + 1) times in total, as in SWIM; 0.25 s and 2 reach 64 nodes in about 1.5 s.
    `summary_interval_s`: the interval between summaries after a change. `summary_stretch_max`: while idle, the interval
    doubles up to this multiple, so an idle node sends one small packet in that time.
    `packet_bytes_max`: the frame size that fits a 1,400-byte packet with label, encryption and CRC.
    `bulk_bytes_max`, `bulk_interval_s`: the size of a streamed frame, and the minimum interval per peer.
    `answer_packets_max`: packets per response; a larger response uses a stream.
    `writer_facts_max`, `writer_bytes_max`: limits per writer, including tombstones.
    `total_bytes_max`: the limit for all writers; the local node's facts always fit.
    `writers_max`: the number of writers stored.
    `accept_per_s`, `accept_burst`: the rate limit on facts per writer; the burst covers a full state.
    `frames_per_s`, `frames_burst`: the rate limit on frames per peer.
    `tombstone_keep_s`: how long tombstones are kept.
    `departed_keep_s`: how long a departed writer's facts are kept.
    `refusal_s`: how long a writer that exceeded a limit is ignored.
    """

    push_interval_s: float = 0.25
    push_fanout: int = 2
    push_multiplier: int = 3
    summary_interval_s: float = 1.0
    summary_stretch_max: float = 8.0
    packet_bytes_max: int = 1300
    bulk_bytes_max: int = 1 << 20
    bulk_interval_s: float = 1.0
    answer_packets_max: int = 4
    writer_facts_max: int = 8192
    writer_bytes_max: int = 4 << 20
    total_bytes_max: int = 256 << 20
    writers_max: int = 16_384
    accept_per_s: float = 1000.0
    accept_burst: int = 16_384
    frames_per_s: float = 100.0
    frames_burst: int = 400
    tombstone_keep_s: float = 600.0
    departed_keep_s: float = 3600.0
    refusal_s: float = 60.0

    def __post_init__(self) -> None:
        for name in self.__struct_fields__:
            if not getattr(self, name) > 0:
                raise ValueError(f"{name} is {getattr(self, name)}; must be positive")
        if self.summary_stretch_max < 1:
            raise ValueError(f"summary_stretch_max is {self.summary_stretch_max}; must be at least 1")
        if not 512 <= self.packet_bytes_max <= self.bulk_bytes_max:
            raise ValueError(
                f"packet_bytes_max is {self.packet_bytes_max}; must be 512 to bulk_bytes_max ({self.bulk_bytes_max})"
            )
        if self.accept_burst < self.writer_facts_max:
            raise ValueError(
                f"accept_burst is {self.accept_burst}; must be at least writer_facts_max "
                f"({self.writer_facts_max}) to admit a full state"
            )
        if self.bulk_bytes_max < 2 * VALUE_BYTES_MAX:
            raise ValueError(f"bulk_bytes_max is {self.bulk_bytes_max}; the largest value needs {2 * VALUE_BYTES_MAX}")
