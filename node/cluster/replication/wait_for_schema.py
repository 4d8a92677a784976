"""Wait for the schema that a `SchemaGate` or a command needs."""

from typing import Final

import trio

from consensus.driver import ReplicaDriver
from consensus.state.schema import explain_lag

RAISE_WAIT_S: Final = 5.0
POLL_S: Final = 0.05


async def wait_for_schema(replica: ReplicaDriver, schema: int) -> str:
    """Return what blocks the schema upgrade; empty once it is active. Waits only if the upgrade is imminent."""
    with trio.move_on_after(RAISE_WAIT_S):
        while replica.state.schema < schema:
            if lag := explain_lag(replica.state, schema):
                return lag
            await trio.sleep(POLL_S)
        return ""
    return "the leader has not completed the upgrade yet; see `orca quorum`"
