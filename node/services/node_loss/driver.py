"""Collect the inputs of a prediction, and run it in a thread."""

from contextlib import suppress
from typing import Final

import trio

from consensus.scheduler.forecast import copy_inputs
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import ClusterState
from consensus.state.queries.witnesses import machine_of
from gossip.swim.config import LAN, PROFILES
from node.api.caller import Caller
from node.cluster.node_admin_and_placement import find_node
from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.services.node_loss.report import predict_losses
from node.services.node_loss.scenario import ClusterFacts, cluster_digests
from node.workloads.images.peer_rpc import FindImage, ImagePeers
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import BlobDigest, NodeId
from orca.model.images.pins import image_of, pin_of
from orca.model.nodes.loss import NodeLossReply
from orca.model.nodes.quorum import QuorumReply, QuorumRole
from orca.model.spec.service import ServiceSpec

SEARCH_S: Final = 8.0
"""A copy that no node has confirmed by then does not count."""


class LossPredictor:
    """Runs one prediction at a time, because each replays the scheduler for every node."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, images: ImagePeers) -> None:
        self._context = context
        self._cluster = cluster
        self._images = images
        self._limiter = trio.CapacityLimiter(1)

    async def predict(self, name: str, caller: Caller) -> NodeLossReply:
        """Report on the node `name`, or on each one. Raises NotFoundError, AmbiguousNameError, NotAvailableError."""
        replica, observation = self._cluster.replica, self._cluster.reader.observation()
        state, observed = copy_inputs(replica.state, self._context.observed.view())
        nodes = [find_node(state, name)] if name else sorted(state.nodes.values(), key=lambda one: one.name)
        quorum = await self._quorum(caller)
        facts = ClusterFacts(
            state=state,
            observed=observed,
            now_ms=observation.at_ms,
            voters=_voters(quorum),
            leader=quorum.leader,
            swim=LAN if self._cluster.membership.is_delegated else PROFILES[self._context.config.gossip.profile.value],
            raft=replica.raft.config,
            holders=await self._find_holders(state, observed),
        )
        reports, found = predict_losses(facts, [one.id for one in nodes], caller.visible_projects), []
        while report := await trio.to_thread.run_sync(lambda: next(reports, None), limiter=self._limiter):
            found.append(report)

        views = await replica.verdicts.views(caller.visible_projects)
        protection = {str(view.project): view.protection for view in views if view.protection is not None}
        return NodeLossReply(observation=observation, nodes=tuple(found), protection=protection)

    async def _quorum(self, caller: Caller) -> QuorumReply:
        """Return the Raft group as a voter sees it. Other nodes know at most an earlier one."""
        cluster = self._cluster
        quorum = cluster.quorum.describe(cluster.reader.observation())
        others = list(cluster.peers.others_for(caller))
        while quorum.observation.observer not in _voters(quorum):
            if not others:
                raise NotAvailableError("this node cannot reach a voter", hint="see `orca doctor`, or ask another node")
            with suppress(OrcaError):
                async with cluster.peers.client(others.pop(), caller) as peer:
                    quorum = await peer.quorum()
        return quorum

    async def _find_holders(self, state: ClusterState, observed: ObservedState) -> dict[str, set[NodeId]]:
        specs = (*(one.spec for one in state.services.values()), *map(state.spec_of, state.allocations.values()))
        wanted = {digest: spec for spec in specs for digest in cluster_digests(spec)}
        holders: dict[str, set[NodeId]] = {digest: set() for digest in wanted}

        def is_safe(digest: str) -> bool:
            return len({machine_of(state.nodes[node]) for node in holders[digest]}) >= 2

        async def search(node: NodeId) -> None:
            for digest, spec in wanted.items():
                with suppress(OrcaError):
                    if not is_safe(digest) and await self._has(node, digest, spec):
                        holders[digest].add(node)
            if all(map(is_safe, holders)):
                nursery.cancel_scope.cancel()

        with trio.move_on_after(SEARCH_S):
            async with trio.open_nursery() as nursery:
                for node in observed.nodes.keys() & state.nodes.keys():
                    nursery.start_soon(search, node)
        return holders

    async def _has(self, node: NodeId, digest: str, spec: ServiceSpec) -> bool:
        if digest == pin_of(spec).digest:
            return bool(await self._images.ask((node,), FindImage(image=image_of(spec), pin=pin_of(spec))))
        return await self._cluster.blob_sharing.is_on(node, BlobDigest(digest))


def _voters(quorum: QuorumReply) -> frozenset[NodeId]:
    return frozenset(one.id for one in quorum.members if one.role in {QuorumRole.LEADER, QuorumRole.VOTER})
