"""A Serf RPC server, so that the real `serf` CLI works against an Orca node."""

from gossip.rpc.server.driver import RPC_PORT, RpcServer

__all__ = ["RPC_PORT", "RpcServer"]
