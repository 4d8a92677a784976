"""The stream multiplexer for one mesh connection, as a state machine. No I/O.

Each side first sends HELLO with its protocol versions, boot id and limits. Then either side can OPEN a stream with a
purpose, a subject for the handler and a priority; the dialer uses odd ids and the listener even ones. Each direction
carries DATA and is closed by END, while RESET aborts both with a reason. A stream is removed once it is reset, or
closed in both directions and fully read. Late frames for it are dropped and counted; a frame for a stream that never
existed closes the session.

**Flow control.** A sender starts with the credit from HELLO and gets more through WINDOW frames. The receiver returns
credit for *consumed* bytes once they reach half the window, so a slow reader slows only its own stream. A connection
window covers all non-urgent streams and bounds the memory that a peer can fill. Bytes of a reset stream are credited
back immediately, or that window would gradually close. All stream windows together fit within it, so that a few stalled
readers cannot block the rest: each starts small and grows from the spare capacity while it is being read.

**Scheduling.** The next frames are chosen only when the transport is `Writable`: control frames, then urgent (Raft),
interactive and bulk streams, round-robin within a priority, in frames of at most 256 KiB. Urgent data therefore waits
for at most one batch plus the kernel's buffer. After a run of one priority, the next one gets a frame, so none starves.

**Limits.** All state that a peer can create is bounded: open streams, new streams per second, unread bytes, unsent
replies and one partial control frame. A protocol violation closes the session with GOAWAY and never raises. Excess
streams are rejected individually, because a legitimate peer may be slightly too fast; a thousand rejections in a row
close the session.

**Liveness.** A peer is pinged after five seconds of silence and disconnected after ten more. `deadline` returns when
the next `Tick` is due.

**Closing.** GOAWAY with the FINAL flag closes immediately. Without it, no new streams start and the receiver replies
with its own GOAWAY; the session closes without loss after the last stream. This retires the duplicate connection after
simultaneous dials.

**Versioning.** Both sides use the highest common version, and new fields have defaults. Unknown frame kinds of 128 and
above are skipped, and an unknown priority is treated as bulk.

Not supported: shrinking windows, changing priorities, padding.
"""

from node.mesh.session.effects import (
    Accepted,
    Arrived,
    Broken,
    Closed,
    Draining,
    Effect,
    Ended,
    Established,
    Opened,
    OpenRefused,
    RoomMade,
    RoundTrip,
    Stopped,
    Write,
)
from node.mesh.session.events import (
    Abort,
    Consumed,
    Drain,
    End,
    Event,
    Leave,
    Open,
    Ping,
    Received,
    Release,
    Send,
    Tick,
    Writable,
)
from node.mesh.session.framing import Priority, StreamId
from node.mesh.session.limits import Counters, Limits
from node.mesh.session.machine import Session

__all__ = [
    "Abort",
    "Accepted",
    "Arrived",
    "Broken",
    "Closed",
    "Consumed",
    "Counters",
    "Drain",
    "Draining",
    "Effect",
    "End",
    "Ended",
    "Established",
    "Event",
    "Leave",
    "Limits",
    "Open",
    "OpenRefused",
    "Opened",
    "Ping",
    "Priority",
    "Received",
    "Release",
    "RoomMade",
    "RoundTrip",
    "Send",
    "Session",
    "Stopped",
    "StreamId",
    "Tick",
    "Writable",
    "Write",
]
