"""A scrape of one node."""

from functools import partial

import msgspec
import trio

from consensus.driver import ReplicaDriver
from node.beliefs import BeliefTable
from node.control import Control
from node.gpu.driver import GpuWatch
from node.mesh.driver import Mesh
from node.metrics.decisions import Decisions
from node.metrics.snapshot import Counting, Guard, Snapshot, Sources, take
from node.proxy.server import ProxyServer
from node.store.environment import Environment
from orca.model.member_view import GossipReply, NodesReply
from orca.version import VERSION


class NodeMetrics:
    """Answers scrapes; loads what writes them with the first."""

    def __init__(self, sources: Sources) -> None:
        self._sources = sources

    def include(
        self, decided: Decisions, events: Counting, probes: Counting, runtimes: Counting, api: Counting, model: Counting
    ) -> None:
        """Tell of these parts too, some of which can only be made after this."""
        counts = {
            "events": events.counts,
            "probes": probes.counts,
            "runtime_actions": runtimes.counts,
            "api_requests": api.counts,
            "model_questions": model.counts,
            "cluster_commands": decided.commands,
            "cluster_scheduled_copies": decided.copies,
            "cluster_lease_changes": decided.leases,
            "cluster_alert_notices": decided.notices,
            "cluster_cron_runs": decided.runs,
        }
        self._sources = msgspec.structs.replace(self._sources, counts=counts)

    async def snapshot(self) -> Snapshot:
        """The numbers of now."""
        return await take(self._sources)

    async def scrape(self) -> tuple[bytes, str]:
        """The text, and its media type. Others have their turns meanwhile."""
        snapshot = await take(self._sources)
        return await trio.to_thread.run_sync(_expose, snapshot)


def _expose(snapshot: object) -> tuple[bytes, str]:
    from node.metrics import exposition

    assert isinstance(snapshot, Snapshot), "a scrape exposes a snapshot"
    return exposition.expose(snapshot), exposition.MEDIA


def metrics_of(  # noqa: PLR0913, PLR0917 - all parts that count
    control: Control,
    name: str,
    replica: ReplicaDriver,
    beliefs: BeliefTable,
    proxy: ProxyServer,
    mesh: Mesh,
    environment: Environment,
    gpus: GpuWatch,
    guards: tuple[Guard, Guard],
) -> NodeMetrics:
    """The metrics of the node that `control` is the door to. `guards`: of the API's tokens, and of those that join."""

    def members() -> NodesReply:
        found = control.membership
        return NodesReply(observation=control.observation(), members=found.members(), health_score=found.health_score)

    return NodeMetrics(
        Sources(
            version=VERSION,
            name=name,
            replica=replica,
            beliefs=beliefs,
            quorum=lambda: control.quorum.describe(control.observation()),
            members=members,
            gossip=lambda: control.membership.describe(partial(GossipReply, observation=control.observation())),
            proxy=proxy.stats,
            traffic=proxy.services,
            mesh=mesh,
            environment=environment,
            gpus=lambda: gpus.readings,
            guards={"api": guards[0], "join": guards[1]},
        )
    )
