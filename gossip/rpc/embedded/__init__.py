"""Membership through the node's embedded gossip."""

from gossip.rpc.embedded.driver import GossipMembership

__all__ = ["GossipMembership"]
