"""Pin revisions that were deployed without a pin to the image that their containers run."""

import math
from typing import Final

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import PinImage
from node.core.state.proposer import raise_if_rejected
from node.core.tasks.wakeup import Wakeup
from node.workloads.images.tag_resolution import ImageLookup, query_of
from orca.errors import OrcaError
from orca.model.ids import NodeId, ServiceId, ServiceName, service_id
from orca.model.images.pins import image_of, pin_of
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.job_derivation import SCHEDULED
from orca.model.spec.service import ServiceSpec
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.images")
PAUSE_S: Final = 0.1
RETRY_S: Final = 0.5


def unpinned_allocations(state: ClusterState, node: NodeId) -> list[tuple[Allocation, ServiceSpec]]:
    """List a node's allocations whose image no node has described yet."""
    own = (one for one in state.allocation_table.of_node(node).values() if one.desired is DesiredStatus.RUNNING)
    return [(one, spec) for one in own if image_of(spec := state.spec_of(one)) and pin_of(spec).origin is None]


def _unpinned_schedule(state: ClusterState, run: ServiceSpec) -> list[tuple[ServiceId, str]]:
    """Return the service and template that scheduled `run`; that parent has no container to pin it from."""
    parent = state.services.get(service_id(run.project, ServiceName(run.labels.get(SCHEDULED, ""))))
    if parent is None or parent.spec.schedule is None or parent.spec.source != run.source:
        return []
    return [(parent.id, parent.current.template)]


async def pin_running_images(
    node: NodeId, replica: ReplicaDriver, lookup: ImageLookup, clock: Clock, changed: Wakeup
) -> None:
    """Run until cancelled. `changed` is signalled when the state changes."""
    while True:
        rings, pending = changed.count, unpinned_allocations(replica.state, node)
        done = set()
        for allocation, spec in pending:
            key = (allocation.service, allocation.template)
            try:
                if key not in done and (pin := await lookup.running(query_of(spec), allocation.id)):
                    pin = msgspec.structs.replace(pin, digest=pin_of(spec).digest or pin.digest)
                    for service, template in (*_unpinned_schedule(replica.state, spec), key):
                        command = PinImage(service=service, template=template, pin=pin, at_ms=clock.wall())
                        raise_if_rejected(await replica.propose(command))
                    done.add(key)
            except OrcaError as error:  # no container yet, or no quorum
                _log.debug("cannot pin an image yet", service=spec.id, reason=error.message)
        await changed.wait(rings, RETRY_S if pending else math.inf)
        await trio.sleep(PAUSE_S)
