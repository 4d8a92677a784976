"""The record of the settings that apply to the whole cluster."""

from consensus.state.records.base import Record
from orca.model.access.sso import SsoSettings
from orca.model.nodes.rebalancing import Rebalancing
from orca.model.units import WallMs


class ClusterSettings(Record, frozen=True, kw_only=True):
    """Cluster-wide settings. If `voters` is None, the count follows the cluster's size.

    `gossip_key_removals` is the number of removed nodes as of the last gossip key rotation for a removal. `is_moving`
    means that a rebalancing round is in progress, and `moved_at_ms` is when one last started, advanced or ended.
    `backup_recipient` is the age public key that backups are encrypted to, if any. `upgraded_at_ms` (schema 3) is when
    the schema was last raised. For `is_drill` (schema 4), see `consensus.state.handlers.drill`. `sso` (schema 5) is
    None while single sign-on is off. `dashboard_domain` (schema 6) is the name under which every ingress serves the
    API, if any.
    """

    name: str = ""
    voters: int | None = None
    gossip_key_version: int = 0
    gossip_key_removals: int = 0
    rebalancing: Rebalancing = Rebalancing.NEVER
    is_moving: bool = False
    moved_at_ms: WallMs | None = None
    backup_recipient: str = ""
    upgraded_at_ms: WallMs = WallMs(0)
    is_drill: bool = False
    sso: SsoSettings | None = None
    dashboard_domain: str = ""
