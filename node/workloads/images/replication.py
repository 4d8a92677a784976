"""Keep images that are in no registry on more than one node."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from node.core.services.lookup import retained_specs
from node.core.tasks.wakeup import Wakeup
from node.workloads.images.peer_rpc import FindImage, ImagePeers
from node.workloads.images.retention import holders
from orca.errors import OrcaError
from orca.model.ids import NodeId, display_name
from orca.model.images.pins import image_of, pin_of
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.service import ServiceSpec

_log = structlog.get_logger("orca.images")
PAUSE_S: Final = 0.2
RETRY_S: Final = 15.0
RECHECK_S: Final = 600.0
"""A user may remove an image from the engine at any time."""


class ImageReplication:
    """Each node fetches the images that it is a holder of; when a holder is lost, the next node becomes one."""

    def __init__(
        self, replica: ReplicaDriver, peers: ImagePeers, alive: Callable[[], Mapping[NodeId, NodeFacts]]
    ) -> None:
        self._replica = replica
        self._peers = peers
        self._alive = alive

    async def run(self, changed: Wakeup) -> None:
        """Run until cancelled. `changed` is signalled when the state or the membership changes."""
        due_at: dict[str, float] = {}
        while True:
            rings, wanted = changed.count, self._wanted()
            due_at = {digest: due_at.get(digest, 0.0) for digest in wanted}
            for digest, spec in wanted.items():
                if due_at[digest] <= trio.current_time():
                    pause_s = RECHECK_S if await self._fetch(spec) else RETRY_S
                    due_at[digest] = trio.current_time() + pause_s
            await changed.wait(rings, RETRY_S)
            await trio.sleep(PAUSE_S)

    def _wanted(self) -> dict[str, ServiceSpec]:
        if not any(self._peers.others()):
            return {}
        state = self._replica.state
        local = [one for one in retained_specs(state) if pin_of(one).is_local]
        projects = {one.project for one in local}
        own = {project for project in projects if self._peers.node in holders(state, self._alive(), project)}
        return {pin_of(one).digest: one for one in local if one.project in own}

    async def _fetch(self, spec: ServiceSpec) -> bool:
        try:
            problem = await self._peers.fetch(image_of(spec), pin_of(spec), lambda _: None, is_backup=True)
        except OrcaError as error:
            problem = error.message
        if problem is not None:
            _log.warning("cannot replicate an image", image=image_of(spec), service=spec.id, reason=problem)
        return problem is None

    async def confirm(self, specs: Iterable[ServiceSpec], deadline: float) -> list[str]:
        """Wait until a second node has each local image of `specs`; return a warning for each that is late."""
        warnings = []
        for spec in {pin_of(one).digest: one for one in specs if pin_of(one).is_local}.values():
            with trio.move_on_at(deadline) as scope:
                while not await self._is_replicated(spec):  # noqa: ASYNC110
                    await trio.sleep(PAUSE_S)
            if scope.cancelled_caught:
                warnings.append(
                    f"{display_name(spec.id)}: image {image_of(spec)} has not reached a second node yet. Copying "
                    "continues in the background; keep the node that has the image running until then"
                )
        return warnings

    async def _is_replicated(self, spec: ServiceSpec) -> bool:
        """Return whether a second node has the image, or no second node could hold it."""
        pin = pin_of(spec)
        source = None if pin.origin is None else pin.origin.node
        nodes = [one for one in holders(self._replica.state, self._alive(), spec.project) if one != source]
        return not nodes or bool(await self._peers.ask(nodes, FindImage(image=image_of(spec), pin=pin)))
