"""Choose a working node of a context, and keep its list of nodes current. Blocks, and does not import trio.

A command chooses once, before its first request, and stays with that node. So a write is never repeated on another
node, and a deploy reaches the node that has its uploads and builds.
"""

import contextlib
import time
from collections.abc import Callable
from typing import Final
from urllib.parse import quote

from msgspec.structs import replace

from orca.client.context_membership import cluster_of, is_current, removed_nodes, unknown_members, updated_nodes
from orca.client.contexts import Contexts, ContextStore, SavedContext, SavedNode
from orca.client.credentials import Credentials
from orca.client.node_discovery import NodeAddress, parse_address
from orca.client.responses import decoded
from orca.client.synchronous_reads import BlockingReader
from orca.errors import InvalidRequestError, NodeUnreachableError, NotFoundError, OrcaError
from orca.model.nodes.members import NodesReply
from orca.model.services.views import StatusReply

PROBE_S: Final = 3.0
"""Time for a node to respond while there are others to try."""
SEARCH_S: Final = 30.0
"""No further node is tried after this time."""


class ContextFailover:
    """Chooses the node for one command. `note` tells the user about the nodes that were skipped."""

    def __init__(self, store: ContextStore, name: str, saved: SavedContext, note: Callable[[str], None]) -> None:
        self.saved = saved
        self._store = store
        self._name = name
        self._note = note
        self._chosen: NodeAddress | None = None

    def choose(self, credentials: Credentials, timeout_s: float) -> NodeAddress:
        """Return a node of the context's cluster, the same one on every call. Raises OrcaError."""
        if self._chosen is None:
            first = parse_address(self.saved.node)
            # Other single addresses are local, or a proxy's: they lead to no further nodes.
            has_peers = self.saved.nodes or first.ssh or (first.is_tls and credentials.ca_file)
            self._chosen = parse_address(self._search(credentials, min(timeout_s, SEARCH_S))) if has_peers else first
        return self._chosen

    def first_only(self, credentials: Credentials) -> NodeAddress:
        """Return the node with which the context was created, and never another one. Raises OrcaError."""
        if self.saved.cluster:
            self._probe(self.saved.node, credentials, SEARCH_S)
        return parse_address(self.saved.node)

    def _search(self, credentials: Credentials, timeout_s: float) -> str:
        give_up_at = time.monotonic() + SEARCH_S
        errors: list[OrcaError] = []
        replies: dict[str, NodesReply] = {}
        removed: set[str] = set()
        candidates = self.saved.candidates
        for node in candidates:
            if node.id in removed or time.monotonic() > give_up_at:
                continue
            is_last_hope = node is candidates[-1] and not replies
            try:
                reply = self._probe(node.address, credentials, timeout_s if is_last_hope else min(timeout_s, PROBE_S))
            except OrcaError as error:
                errors.append(error)
                continue
            self.saved = replace(self.saved, cluster=self.saved.cluster or cluster_of(reply))
            replies[node.address] = reply
            removed |= removed_nodes(reply)
            if is_current(reply):
                break
        usable = [address for address, reply in replies.items() if reply.observation.observer not in removed]
        if not usable:
            raise self._failure(errors)
        chosen = max(usable, key=lambda address: is_current(replies[address]))
        if chosen != candidates[0].address:
            reasons = "; ".join(one.message for one in errors) or f"{candidates[0].address} has no leader"
            self._note(f"{reasons}; using {chosen}")
        self._learn(chosen, replies[chosen], credentials, removed)
        return chosen

    def _probe(self, address: str, credentials: Credentials, timeout_s: float) -> NodesReply:
        """Return the members as the node sees them. Raises OrcaError unless it belongs to the context's cluster."""
        reader = BlockingReader(parse_address(address), timeout_s, credentials, tries=1)
        reply = _get(reader, "/v1/nodes", NodesReply)
        hint = f"replace the context with `orca context add {self._name} ADDRESS --force`, or bypass it with --node"
        if self.saved.cluster:
            cluster = cluster_of(reply) or _get(reader, "/v1/status", StatusReply).cluster
            if cluster != self.saved.cluster:
                raise NodeUnreachableError(f"the node at {address} belongs to another cluster", hint=hint)
        if reply.observation.observer in removed_nodes(reply):
            raise NodeUnreachableError(f"the node at {address} was removed from the cluster", hint=hint)
        return reply

    def _failure(self, errors: list[OrcaError]) -> OrcaError:
        """Prefer what a node has said, such as that the token has expired."""
        for error in errors:
            if len(errors) == 1 or not isinstance(error, NodeUnreachableError):
                return error
        return NodeUnreachableError(
            f"no node of context {self._name} is usable: {'; '.join(one.message for one in errors)}",
            hint=errors[0].hint if errors else "select a node with --node",
        )

    def _learn(self, used: str, reply: NodesReply, credentials: Credentials, removed: set[str]) -> None:
        address = parse_address(used)
        reader = BlockingReader(address, PROBE_S, credentials, tries=1)
        apis: dict[str, str] = {}
        with contextlib.suppress(OrcaError):  # the next command learns the rest
            # Only the cluster's CA keeps the token from a host that later takes over an advertised address.
            if address.is_tls and credentials.ca_file and unknown_members(self.saved, reply):
                apis = {one.facts.id: one.facts.api for one in _get(reader, "/v1/status", StatusReply).nodes}
            # Gossip forgets a removed node after a while, but also one that is only switched off.
            listed = {"", *(one.id for one in reply.members)}
            if is_current(reply):
                removed |= {one.id for one in self.saved.nodes if one.id not in listed and _is_unknown(reader, one)}
        before = self.saved
        self.saved = replace(before, nodes=updated_nodes(before, used, reply, apis, removed))

        def edit(contexts: Contexts) -> None:
            # Another command may have replaced the context, or added a node.
            if contexts.contexts.get(self._name) in (before, replace(before, cluster="")):
                contexts.contexts[self._name] = self.saved

        if self.saved != before:
            with contextlib.suppress(InvalidRequestError):  # a read-only configuration still works
                self._store.change(edit)


def _get[T](reader: BlockingReader, target: str, kind: type[T]) -> T:
    return decoded(reader.request("GET", target).body, kind, f"GET {target}")


def _is_unknown(reader: BlockingReader, node: SavedNode) -> bool:
    try:
        reader.request("GET", f"/v1/nodes/{quote(node.id, safe='')}")
    except NotFoundError:
        return True
    return False
