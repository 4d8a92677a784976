"""Tell a peer of release 0.6.0, which may stay, from an older one, which may not.

They all send the same HELLO, with protocol version 1. Gossip and the state name a node's release, but either may be
stale or silent when it connects. So the peer itself is asked: only 0.6.0 serves `Purpose.SEED`.
"""

from typing import Final

import trio

from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.streams import MeshStream
from orca.errors import ConflictError, NodeUnreachableError, NotAvailableError, PeerProtocolError
from orca.release import OLDEST_SUPPORTED
from orca.version import VERSION

AMBIGUOUS_VERSION: Final = 1
CHECK_S: Final = 5.0
_UNKNOWN_PURPOSE: Final = "this node does not serve 'seed'"
"""The words of every release before 0.6.0. Their error code is also that of a peer that is merely busy."""


def too_old_error(who: str) -> ConflictError:
    """Return the refusal of a node whose release is too old. The step is in the message, as a peer gets no hint."""
    return ConflictError(
        f"{who} runs a release before {OLDEST_SUPPORTED}, which cannot be in one cluster with {VERSION}; upgrade every "
        f"node to {OLDEST_SUPPORTED} first, or stop all daemons and then start {VERSION} on each"
    )


async def is_too_old(seed_stream: MeshStream) -> bool:
    """Return whether the peer is older than 0.6.0. Raises OrcaError if its response shows neither."""
    frames = FrameStream(seed_stream)
    try:
        with trio.move_on_after(CHECK_S):
            await frames.send((b"",))  # an invalid request, which 0.6.0 rejects without doing anything
            await frames.receive()
    except PeerProtocolError:
        return False
    except NotAvailableError as error:
        if error.message == _UNKNOWN_PURPOSE:
            return True
        raise
    finally:
        seed_stream.release()
    raise NodeUnreachableError("the peer did not show which release it runs")
