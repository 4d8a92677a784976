"""Session limits and counters."""

import msgspec

from node.mesh.session.control_messages import Hello


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """Bounds on the state that a peer can create, and its timeouts."""

    streams_max: int = 1024
    """Concurrent streams; each costs a task."""
    urgent_max: int = 2
    """One in use, plus one starting while the first closes."""
    opens_per_s: int = 1000
    """Each request takes one stream. Also the burst size."""
    stream_bytes: int = 32 * 1024
    """Initial stream window; most streams never send more."""
    stream_bytes_max: int = 2**20
    """Maximum stream window: 50 MB/s at a 20 ms round trip."""
    connection_bytes: int = 80 * 2**20
    """Connection window: the memory that a peer can fill with all streams open and none being read."""
    answers_bytes_max: int = 64 * 1024
    """Unsent pongs and rejections allowed for a peer that does not read them."""
    queue_bytes: int = 512 * 1024
    """Bytes queued per stream before the sender blocks; it refills one half while the other is sent."""
    hello_s: float = 5.0
    ping_interval_s: float = 5.0
    silence_s: float = 15.0
    """A peer that sends nothing for this long, even when pinged, is disconnected."""
    linger_s: float = 15.0
    """Time for a released stream to send its queued data."""

    @property
    def spare_bytes(self) -> int:
        """The total by which windows may grow while every stream of both sides keeps its initial window."""
        return max(0, self.connection_bytes - 2 * self.streams_max * self.stream_bytes)

    @property
    def soonest_s(self) -> float:
        """The shortest delay between any event and the `Tick` it requires."""
        return min(self.hello_s, self.ping_interval_s, self.silence_s - self.ping_interval_s, self.linger_s)

    def hello(self, boot: bytes) -> Hello:
        """Build the HELLO that announces these limits."""
        return Hello(
            boot=boot,
            stream_bytes=self.stream_bytes,
            connection_bytes=self.connection_bytes,
            streams_max=self.streams_max,
            opens_per_s=self.opens_per_s,
        )


class Counters(msgspec.Struct, kw_only=True):
    """Session statistics."""

    sent_bytes: int = 0
    received_bytes: int = 0
    opened: int = 0
    accepted: int = 0
    refused: int = 0
    stale: int = 0
    """Frames for closed streams, which occur when both sides close one simultaneously."""
