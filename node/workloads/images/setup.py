"""Wire the image components of a node together."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from consensus.driver import ReplicaDriver
from consensus.state.commands import PinImage
from node.cluster.secrets import Secrets
from node.core.network.egress import Egress
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.supervisor import Tasks
from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import Mesh
from node.workloads.images.builder import ImageBuilder
from node.workloads.images.deploy_pinning import Deployer, NeededLogins, Resolution, ResolvedImages, store_logins
from node.workloads.images.garbage_collection import collect_images
from node.workloads.images.late_pinning import pin_running_images
from node.workloads.images.locate_in_cluster import ImageSearch
from node.workloads.images.peer_rpc import FindImage, ImagePeers, ResolveTag
from node.workloads.images.registry_logins import RegistryLogins
from node.workloads.images.replication import ImageReplication
from node.workloads.images.tag_resolution import ImageLookup, query_of
from orca.errors import ForbiddenError
from orca.model.deploys.requests import ChangeAction, ChangeReply, DeployRequest
from orca.model.ids import NodeId, ServiceId
from orca.model.images.pins import image_of, pin_of, short_digest
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import PullPolicy, RuntimeKind, ServiceSpec
from orca.timing.clock_rng_ids import Clock

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

RESPONSE_BUDGET_S: Final = 22.0
"""A deploy stops waiting for replication this long after it began: clients wait 30 s for a response."""


def _with_docker(nodes: Iterable[NodeId], facts: Mapping[NodeId, NodeFacts]) -> list[NodeId]:
    """Select the nodes with Docker, so that a deploy never waits for a node that cannot have images."""
    return [
        node for node in nodes if node in facts and any(one.kind is RuntimeKind.DOCKER for one in facts[node].runtimes)
    ]


class ImageService:
    """The image components. `others` returns the other live nodes, `alive` the facts of all live nodes."""

    def __init__(  # noqa: PLR0913 - a composition root
        self,
        node: NodeId,
        clock: Clock,
        replica: ReplicaDriver,
        mesh: Mesh,
        secrets: Secrets,
        docker: DockerRuntime | None,
        *,
        others: Callable[[], Iterable[NodeId]],
        alive: Callable[[], Mapping[NodeId, NodeFacts]],
        egress: Egress,
    ) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._docker = docker
        self._alive = alive
        self.logins = RegistryLogins(replica, secrets, egress)
        self.builder = None if docker is None else ImageBuilder(docker, self.logins, replica, egress)
        self.lookup = ImageLookup(node, docker, self.builder, self.logins, egress)
        self.peers = ImagePeers(node, replica, mesh, self.lookup, lambda: _with_docker(others(), alive()))
        self._replication = ImageReplication(replica, self.peers, alive)
        if docker is not None:
            docker.images.use_cluster(self.peers.fetch, self.lookup.authorize_pull)

    def tasks(self, changed: Wakeup, unused_kept_s: float) -> Tasks:
        """Return the background tasks. `changed` is signalled when the state or the membership changes."""
        if self._docker is None or self.builder is None:
            return {}
        return {
            "build contexts": self.builder.contexts.run,
            "image pinning": partial(pin_running_images, self._node, self._replica, self.lookup, self._clock, changed),
            "image replication": partial(self._replication.run, changed),
            "image collection": partial(collect_images, self._replica, self._docker.inventory, unused_kept_s),
        }

    async def resolve(self, request: DeployRequest, deployer: Deployer, *, is_plan: bool) -> ResolvedImages:
        """Pin the images of `request`. Raises like `Resolution.run`."""
        is_mixed = len({facts.architecture for facts in self._alive().values() if not facts.is_witness}) > 1
        resolution = Resolution(
            self._replica, self.lookup, self.peers, request, deployer, is_plan=is_plan, is_mixed=is_mixed
        )
        resolved = await resolution.run()
        return ResolvedImages(resolved, tuple(resolution.warnings), resolution.logins)

    async def record(self, request: DeployRequest, logins: NeededLogins, deployer: Deployer) -> list[str]:
        """Store what `resolve` has found out, once the deploy is going ahead. Returns warnings."""
        warnings = await store_logins(logins, deployer)
        await self._update_origins(request)
        return warnings

    async def _update_origins(self, request: DeployRequest) -> None:
        """Update a pin in place if different source built the same image, so that the deploy creates no revision."""
        for spec in request.specs:
            record, pin = self._replica.state.services.get(spec.id), pin_of(spec)
            if record is not None and pin.digest and (old := pin_of(record.spec)) != pin and old.digest == pin.digest:
                command = PinImage(service=spec.id, template=record.current.template, pin=pin, at_ms=self._clock.wall())
                raise_if_rejected(await self._replica.propose(command))

    async def find_problem(self, spec: ServiceSpec) -> str:
        """Describe the image of a stored revision if no node has it or can pull it; otherwise return nothing."""
        image, pin = image_of(spec), pin_of(spec)
        if not image:
            return ""
        nodes, query = [self._node, *self.peers.others()], query_of(spec)
        question = FindImage(image=image, pin=pin) if pin.digest else ResolveTag(query=query, previous=pin)
        if await self.peers.ask(nodes, question):
            return ""

        name = f"{image} ({short_digest(pin.digest)})" if pin.digest else image
        if pin.is_local or query.pull is PullPolicy.NEVER:
            return f"the image {name}, which no live node has"
        if pin.digest:  # the tag may have moved
            query = query.at(pin.digest)
        search = ImageSearch(self.lookup, self.peers, {}, may_pull=False)
        try:
            if await search.in_registry(query) is not None:
                return ""
            reason = search.problems[query]
        except ForbiddenError as error:
            reason = error.message
        return f"the image {name}, which no live node has and which cannot be pulled: {reason}"

    def build_contexts(self, request: DeployRequest) -> dict[ServiceId, tuple[str, ...]]:
        """Return the digests of the contexts from which this node built the images of `request`."""
        contexts = {}
        for spec in request.specs:
            if self.builder is not None and (image := image_of(spec)) and not is_run(spec):
                build = self.builder.built_for(request.ticket, spec.project, image) or self.builder.latest(image)
                if build is not None:
                    contexts[spec.id] = build.contexts
        return contexts

    async def complete(self, request: DeployRequest, reply: ChangeReply, began_at: float) -> list[str]:
        """Finish a committed deploy: wait until its local images are on a second node. Returns warnings."""
        specs = [one for one in request.specs if image_of(one) and not is_run(one) and not request.keep_images]
        if self.builder is not None:
            self.builder.mark_deployed(request.ticket, specs)
        changed = {one.service for one in reply.changes if one.action is not ChangeAction.NOTHING}
        return await self._replication.confirm(
            (one for one in specs if one.id in changed), began_at + RESPONSE_BUDGET_S
        )
