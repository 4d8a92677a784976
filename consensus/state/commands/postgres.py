"""Commands by which users change the primary of a replicated database. The scheduler does so in its plans."""

from consensus.state.commands.base import Change
from orca.model.ids import NodeId, ServiceId


class SwitchPrimary(Change, frozen=True, kw_only=True, tag="switch_primary"):
    """Ask for a switchover to the synchronous standby on `node`."""

    service: ServiceId
    node: NodeId


class ResetReplication(Change, frozen=True, kw_only=True, tag="reset_replication"):
    """Make the copy on `node` the database, whatever it lacks, and set the others aside."""

    service: ServiceId
    node: NodeId


PostgresCommand = SwitchPrimary | ResetReplication
