"""Typed client for a node's HTTP API, used by the CLI, the shell and tests.

`discover_node` finds the node. `open_client` returns a `NodeClient`, which has one method per endpoint and re-raises
the node's errors by their code. A method is one statement that uses a helper of `CallGroup`, or `NodeReads._get`.

A refused or broken connection is retried once, and a call that finds no Raft leader is retried for a few seconds. This
is safe for writes, because each carries a client-generated `request_id` that the cluster applies only once. Nothing
else is retried. If the retry of a write also breaks, its outcome is unknown and `ProposalLostError` is raised.

`ssh_tunnel` carries the connections to an `ssh://` address, and `context_failover` chooses among a context's nodes.

`plain_reads` makes read-only calls without an event loop, which halves the start-up time of simple commands. For the
same reason, names are imported on first use, and trio-websocket only for `exec`.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from orca.client.api import NodeClient, open_client
    from orca.client.credentials import Credentials, find_credentials
    from orca.client.exec_channel_interface import ExecChannel, ExecOutput
    from orca.client.node_discovery import NodeAddress, default_data_dir, discover_node, parse_address
    from orca.client.reads import NodeReads
    from orca.client.synchronous_reads import plain_reads

_HOMES = {
    "Credentials": "credentials",
    "ExecChannel": "exec_channel_interface",
    "ExecOutput": "exec_channel_interface",
    "NodeAddress": "node_discovery",
    "NodeClient": "api",
    "NodeReads": "reads",
    "default_data_dir": "node_discovery",
    "discover_node": "node_discovery",
    "find_credentials": "credentials",
    "open_client": "api",
    "parse_address": "node_discovery",
    "plain_reads": "synchronous_reads",
}


def __getattr__(name: str) -> Any:
    """Import the module that defines `name`."""
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)


__all__ = [
    "Credentials",
    "ExecChannel",
    "ExecOutput",
    "NodeAddress",
    "NodeClient",
    "NodeReads",
    "default_data_dir",
    "discover_node",
    "find_credentials",
    "open_client",
    "parse_address",
    "plain_reads",
]
