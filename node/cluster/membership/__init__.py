"""Cluster membership over gossip: which nodes exist and what they publish.

`service.Membership` joins the cluster through its seeds, lists members and dispatches gossip notifications. The
`gossip.backend` setting selects who runs the protocol. `embedded_backend` gossips in-process, persists peers, clocks,
incarnation and keyring (`gossip_state_store`), and serves Serf's RPC if given a key. `serf_backend` delegates to a
sidecar Serf agent. Embedded members are named by node ID, because display names can change or collide; the name is one
of the `tags`.

Membership changes and user events become node events (`member_events`). Facts from nodes of this cluster update the
observed state (`peer_facts`). Facts from other clusters are ignored: sharing a gossip pool does not imply trust.

Each node publishes the fact `node` (`orca.model.nodes.facts.NodeFacts`) and one `status/<allocation>` per replica that
it runs. Status facts expire 30 seconds after the node disappears. The leader also publishes `blocked`, the reasons that
services wait, so that every node reports the same status.
"""

from node.cluster.membership.service import Membership

__all__ = ["Membership"]
