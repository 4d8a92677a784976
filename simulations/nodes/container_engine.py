"""A simulated container engine. It outlives the daemon, and image names determine how its containers behave.

An image name is a behavior and a version, such as `good:3`. Power loss kills all containers; a daemon crash kills none.
"""

import enum
from collections.abc import Callable
from ipaddress import IPv4Network
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from node.network.address_leases import AddressLeases, bridge_pools, owner_of
from node.runtime.interface import (
    Instance,
    InstanceExited,
    InstanceStarted,
    InstanceState,
    RuntimeEvent,
    RuntimeStateChanged,
)
from node.workloads.reconciler.events_and_effects import Assignment
from orca.model.ids import AllocationId, NodeId
from orca.model.nodes.facts import RuntimeState
from orca.model.replicas.allocation import Endpoint
from orca.model.spec.service import ContainerImage, RuntimeKind
from orca.model.units import WallMs
from simulations.world import World

BOOT_S: Final = 0.4
"""Mean startup time of a good container. One without a readiness probe responds immediately."""
SIGKILL: Final = 137
POOLS: Final = [pool for one in IPv4Network("10.48.0.0/20").subnets(new_prefix=24) for pool in bridge_pools(one)]


class Image(enum.Enum):
    """The behavior of an image's containers."""

    GOOD = "good"
    SICK = "sick"
    """Runs but never responds."""
    CRASHING = "crashing"
    """Exits soon after starting."""
    MISSING = "missing"
    """Cannot be pulled."""


class Container(msgspec.Struct, kw_only=True):
    """One container. `answers_from` is the world time at which it starts responding."""

    assignment: Assignment
    image: Image
    state: InstanceState
    run: int = 0
    started_at_ms: WallMs | None = None
    answers_from: float = float("inf")
    exit_code: int | None = None
    address: str = ""

    @property
    def allocation(self) -> AllocationId:
        """The id of its allocation."""
        return self.assignment.allocation.id

    @property
    def is_running(self) -> bool:
        """Whether its process is running."""
        return self.state is InstanceState.RUNNING


def image_of(assignment: Assignment) -> Image:
    """Return the behavior of the assignment's image."""
    source = assignment.spec.source
    assert isinstance(source, ContainerImage), "only containers run here"
    return Image(source.image.partition(":")[0])


class Engine:
    """The engine of one host. `publish` delivers events to the daemon, and is None while the daemon is down.

    `watch(word, container)` receives every container event: `started`, `stopped` (on request) or `died`.
    Containers get their addresses from the node's real leases, which are on disk and read the daemon's `state`.
    """

    def __init__(
        self,
        node: NodeId,
        world: World,
        wall: Callable[[], WallMs],
        watch: Callable[[str, Container], None],
        state: Callable[[], ClusterState],
    ) -> None:
        self._state = state
        self._leases = AddressLeases()
        self.containers: dict[AllocationId, Container] = {}
        self.is_available = True
        self.publish: Callable[[RuntimeEvent], None] | None = None
        self._node = node
        self._world = world
        self._wall = wall
        self._watch = watch
        self._rng = world.random_stream(f"{node}/engine")

    # Runtime API.

    def create(self, assignment: Assignment) -> None:
        """Create the container unless it exists."""
        allocation = assignment.allocation.id
        if allocation not in self.containers:
            self.containers[allocation] = Container(
                assignment=assignment, image=image_of(assignment), state=InstanceState.CREATED
            )

    def start(self, allocation: AllocationId) -> bool:
        """Start the container unless it is running. Return False if it does not exist."""
        container = self.containers.get(allocation)
        if container is None:
            return False
        if not container.is_running:
            container.address = self._choose_address(allocation)
            container.state, container.exit_code = InstanceState.RUNNING, None
            container.run += 1
            container.started_at_ms = self._wall()
            container.answers_from = float("inf")
            if container.image is Image.GOOD:
                boot_s = self._rng.pause_s(BOOT_S)
                is_asked = container.assignment.spec.readiness is not None
                container.answers_from = self._world.now + (boot_s if is_asked else 0.0)
            elif container.image is Image.CRASHING:
                run = container.run
                self._world.after(self._rng.uniform(0.05, 1.0), lambda: self._end_run(container, run))
            self._world.note(f"{self._node} runs {allocation}")
            self._watch("started", container)
            self._emit(InstanceStarted(allocation=allocation))
        return True

    def stop(self, allocation: AllocationId) -> bool:
        """Stop the container. Return False if it does not exist."""
        container = self.containers.get(allocation)
        if container is not None and container.is_running:
            self._end(container, 0, "stopped")
        return container is not None

    def remove(self, allocation: AllocationId) -> None:
        """Remove the container."""
        self.containers.pop(allocation, None)

    def endpoints(self, allocation: AllocationId) -> tuple[Endpoint, ...]:
        """Return the container's endpoints."""
        container = self.containers[allocation]
        ports = container.assignment.spec.ports
        return tuple(Endpoint(port=one.port, host=container.address, host_port=one.port) for one in ports)

    def container_at(self, address: str) -> Container | None:
        """Return the container that would receive a packet for `address`."""
        return next((one for one in self.containers.values() if one.is_running and one.address == address), None)

    def _choose_address(self, allocation: AllocationId) -> str:
        state, in_use = self._state(), {one.address for one in self.containers.values() if one.is_running}
        owner = owner_of(state, allocation)
        address = self._leases.acquire(
            owner, allocation, POOLS, state.allocations, in_use=in_use, existing=self.containers
        )
        assert address is not None, f"{self._node} has no free address"
        return address

    def instances(self) -> tuple[Instance, ...]:
        """List all containers."""
        found = []
        for container in self.containers.values():
            allocation = container.assignment.allocation
            found.append(
                Instance(
                    allocation=allocation.id,
                    service=allocation.service,
                    revision=allocation.revision,
                    template=allocation.template,
                    state=container.state,
                    started_at_ms=container.started_at_ms,
                    exit_code=container.exit_code,
                    fence=container.assignment.permit.fence,
                )
            )
        return tuple(found)

    # Container behavior and faults.

    def responds(self, allocation: AllocationId) -> bool:
        """Return whether a request to the container would succeed now."""
        container = self.containers.get(allocation)
        return container is not None and container.is_running and container.answers_from <= self._world.now

    def is_running(self, allocation: AllocationId) -> bool:
        """Return whether the container is running."""
        container = self.containers.get(allocation)
        return container is not None and container.is_running

    def kill(self, allocation: AllocationId) -> None:
        """Kill the container's process."""
        container = self.containers.get(allocation)
        if container is not None and container.is_running:
            self._end(container, SIGKILL, "died")

    def power_off(self) -> None:
        """Kill all containers without notifying the daemon."""
        self.publish = None
        for container in self.containers.values():
            if container.is_running:
                self._end(container, SIGKILL, "died")

    def set_available(self, *, is_available: bool) -> None:
        """Make the engine unresponsive, or responsive again. Its containers keep running."""
        if self.is_available != is_available:
            self.is_available = is_available
            self._world.note(f"the engine of {self._node} is {'back' if is_available else 'away'}")
            self._emit(RuntimeStateChanged(state=self.runtime_state()))

    def runtime_state(self) -> RuntimeState:
        """Return the engine's status."""
        reason = "" if self.is_available else "it does not answer"
        return RuntimeState(kind=RuntimeKind.DOCKER, is_available=self.is_available, version="1", reason=reason)

    def _end_run(self, container: Container, run: int) -> None:
        if container.is_running and container.run == run and self.containers.get(container.allocation) is container:
            self._end(container, 1, "died")

    def _end(self, container: Container, exit_code: int, word: str) -> None:
        container.state, container.exit_code = InstanceState.EXITED, exit_code
        self._world.note(f"{container.allocation} on {self._node} {word}")
        self._watch(word, container)
        self._emit(InstanceExited(allocation=container.allocation, exit_code=exit_code))

    def _emit(self, event: RuntimeEvent) -> None:
        if self.publish is not None and (self.is_available or isinstance(event, RuntimeStateChanged)):
            self.publish(event)
