"""Keep the blobs of retained revisions on more than one node."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from node.cluster.replication.blob_holders import held_blobs, ranked_holders
from node.cluster.replication.blob_sharing import BlobSharing
from node.core.tasks.wakeup import Wakeup
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import BlobDigest, NodeId, ProjectName
from orca.model.spec.service import ServiceSpec, blobs_of

_log = structlog.get_logger("orca.group")
PAUSE_S: Final = 0.5
RETRY_S: Final = 15.0
NEXT_NODE_S: Final = 3.0
"""A deploy also asks the next node if the previous one has not confirmed after this long."""
COPY_S: Final = 15.0
"""Clients wait 30 s for a deploy. A transfer that takes longer continues, so a later attempt succeeds."""


class BlobReplication:
    """Each node fetches the blobs that it is a holder of; when a holder is lost, the next node becomes one.

    `others` returns the other live nodes.
    """

    def __init__(
        self,
        node: NodeId,
        state: Callable[[], ClusterState],
        sharing: BlobSharing,
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        self._node = node
        self._state = state
        self._sharing = sharing
        self._others = others

    async def run(self, changed: Wakeup) -> None:
        """Run until cancelled. `changed` is signalled when the state or the membership changes."""
        retry_at: dict[BlobDigest, float] = {}
        known: set[NodeId] = set()
        while True:
            rings, others = changed.count, set(self._others())
            wanted = held_blobs(self._state(), others, self._node) if others else []
            retry_at = {one: retry_at[one] if others <= known else 0.0 for one in wanted if one in retry_at}
            known = others
            for digest in wanted:
                if retry_at.get(digest, 0.0) > trio.current_time():
                    continue
                try:
                    await self._sharing.ensure((digest,))
                except NotAvailableError as error:
                    if digest not in retry_at:
                        _log.warning("cannot replicate a blob", digest=digest, reason=error.message)
                    retry_at[digest] = trio.current_time() + RETRY_S
            await changed.wait(rings, RETRY_S)
            await trio.sleep(PAUSE_S)

    async def secure(self, specs: Iterable[ServiceSpec]) -> tuple[str, ...]:
        """Copy the blobs of a deploy from this node to a second one. Return a warning if there is none to take them.

        Raises NotAvailableError if there is one, but the copy fails.
        """
        by_project: dict[ProjectName, dict[BlobDigest, None]] = {}
        for spec in filter(blobs_of, specs):
            by_project.setdefault(spec.project, {}).update(dict.fromkeys(blobs_of(spec)))
        deadline = trio.current_time() + COPY_S
        for project, digests in by_project.items():
            if nodes := ranked_holders(self._state(), self._others(), project):
                await self._copy_to_any(nodes, tuple(digests), deadline)
            elif len(self._state().nodes) > 1:
                why = "the other nodes are down; keep this node running until one is back"
                return (f"the modules and files of this deploy are on this node only, because {why}",)
        return ()

    async def _copy_to_any(self, nodes: Sequence[NodeId], digests: Sequence[BlobDigest], deadline: float) -> None:
        reasons: dict[NodeId, str] = {}
        copies: list[NodeId] = []

        async def ask(node: NodeId, failed: trio.Event) -> None:
            reasons[node] = "it has not finished copying"
            try:
                await self._sharing.ask_to_keep(node, digests)
            except OrcaError as error:
                reasons[node] = error.message
                failed.set()
            else:
                copies.append(node)
                nursery.cancel_scope.cancel()

        with trio.move_on_at(deadline):
            async with trio.open_nursery() as nursery:
                for node in nodes:
                    nursery.start_soon(ask, node, failed := trio.Event())
                    with trio.move_on_after(NEXT_NODE_S):
                        await failed.wait()
        if not copies:
            known = self._state().nodes
            why = "; ".join(f"{known[one].name if one in known else one}: {text}" for one, text in reasons.items())
            raise NotAvailableError(
                f"cannot copy the modules and files of this deploy to a second node ({why}); nothing was changed",
                hint="check those nodes with `orca doctor`, then deploy again",
            )
