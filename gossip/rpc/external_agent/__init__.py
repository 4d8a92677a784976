"""Membership through an external Serf agent (`gossip.backend = "serf"`)."""

from gossip.rpc.external_agent.driver import SerfMembership

__all__ = ["SerfMembership"]
