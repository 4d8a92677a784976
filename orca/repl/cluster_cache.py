"""Cached cluster state for the shell's completion and toolbar."""

import time

import msgspec

from orca.client import NodeReads
from orca.commands.name_resolution import current_replicas, slot_name
from orca.errors import OrcaError
from orca.model.ids import display_name
from orca.model.nodes.quorum import QuorumRole


class ClusterCache(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Snapshot of names and toolbar data. `error` explains a failed refresh.

    `apis` maps live nodes to their advertised API addresses. `revisions` maps service IDs to their rollback targets.
    """

    at: float = 0.0
    cluster: str = ""
    node: str = ""
    leader: str = ""
    voters: int = 0
    voters_alive: int = 0
    alive: int = 0
    services: tuple[str, ...] = ()
    copies: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    revisions: dict[str, tuple[int, ...]] = {}
    alerts: int = 0
    services_text: str = ""
    apis: dict[str, str] = {}
    error: str = ""


async def fetch_state(reads: NodeReads) -> ClusterCache:
    """Fetch the current state. Raises OrcaError if the node does not respond."""
    status = await reads.status()
    quorum = await reads.quorum()
    members = await reads.nodes()
    try:
        secrets = tuple(str(one.id) for one in (await reads.secrets()).secrets)
    except OrcaError:
        secrets = ()  # requires a permission that the user may lack
    names = {node.facts.id: node.facts.name for node in status.nodes}
    voters = [one for one in quorum.members if one.role in {QuorumRole.LEADER, QuorumRole.VOTER}]
    return ClusterCache(
        at=time.monotonic(),
        cluster=str(status.cluster),
        node=names.get(status.observation.observer, str(status.observation.observer)),
        leader="" if status.leader is None else names.get(status.leader, str(status.leader)),
        voters=len(voters),
        voters_alive=quorum.voters_alive,
        alive=sum(one.state.value == "alive" for one in members.members),
        services=tuple(display_name(one.id) for one in status.services),
        copies=tuple(slot_name(replica) for one in status.services for replica in current_replicas(one)),
        nodes=tuple(sorted(one.name for one in members.members)),
        secrets=secrets,
        revisions={one.id: one.earlier_revisions for one in status.services},
        services_text="" if status.counts is None else status.counts.text,
        apis={node.facts.name: node.facts.api or node.api for node in status.nodes if node.facts.api or node.api},
    )


async def fetch_alert_count(reads: NodeReads) -> ClusterCache:
    """Fetch only the number of firing, unsilenced alerts. Slow: the node queries all others."""
    found = (await reads.alerts()).alerts
    return ClusterCache(at=time.monotonic(), alerts=sum(one.silence is None for one in found))
