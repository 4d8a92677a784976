"""Register this node's name, release, role and addresses in the cluster state."""

import os
from collections.abc import Callable
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.commands import AdmitNode
from orca.errors import OrcaError

_log = structlog.get_logger("orca.node")
RETRY_S: Final = 1.0


async def register_node(replica: ReplicaDriver, introduction: Callable[[], AdmitNode]) -> None:
    """Update this node's record, retrying until the change is committed.

    A node that is not in the state waits: nodes cannot admit themselves.

    So does one that `orca upgrade` has on trial. Its new record could make the leader raise the state schema, and the
    previous release could then not be put back.
    """
    trial_file = os.environ.get("ORCA_TRIAL_FILE")
    while True:
        wanted = introduction()
        known = replica.state.nodes.get(wanted.node)
        told = (wanted.name, wanted.schema, wanted.release, wanted.addresses)
        has_role = known is not None and wanted.is_witness in {None, known.is_witness}
        if known is not None and has_role and (known.name, known.schema, known.release, known.addresses) == told:
            return
        try:
            if known is not None and not (trial_file and await trio.Path(trial_file).exists()):
                await replica.propose(wanted)
        except OrcaError as error:
            _log.debug("failed to update the node record; retrying", reason=error.message)
        await trio.sleep(RETRY_S)
