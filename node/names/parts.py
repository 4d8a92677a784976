"""Makes what answers for the names of services, for the agent."""

from typing import TYPE_CHECKING

from consensus.driver import ReplicaDriver
from node.beliefs import BeliefTable
from node.making import Ground
from node.names.directory import Directory
from node.names.driver import Names
from node.names.forwarding import Forwarding
from node.names.kernel import Kernel
from node.names.relay import Relay
from node.proxy.remote import FindEndpoint, RemoteInstances
from node.proxy.uses import Uses
from orca.model.allocation import Endpoint
from orca.model.ids import AllocationId
from orca.model.spec import Protocol

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime


def endpoint_of(declared: FindEndpoint, docker: "DockerRuntime | None") -> FindEndpoint:
    """Where a port of a copy of this node listens: also one that its spec does not name, in a container."""

    def find(allocation: AllocationId, port: int, protocol: Protocol) -> Endpoint | None:
        found = declared(allocation, port, protocol)
        host = docker.neighbours.host(allocation) if found is None and docker is not None else None
        return found if host is None else Endpoint(port=port, host=host, host_port=port, protocol=protocol)

    return find


def make_names(
    ground: Ground,
    docker: "DockerRuntime | None",
    replica: ReplicaDriver,
    beliefs: BeliefTable,
    remote: RemoteInstances,
    uses: Uses,
) -> Names | None:
    """None without containers, which are who asks."""
    if docker is None:
        return None
    directory = Directory(ground.identity.node, ground.config.port_offset, lambda: replica.state, beliefs, ground.rng())
    kernel = Kernel(directory.range, directory.node_address)
    forwarding = Forwarding(directory, docker.neighbours, kernel, beliefs, ground.clock)
    names = Names(directory, docker.neighbours, Relay(directory, remote, docker.neighbours, uses), kernel, forwarding)
    docker.name_by(names)
    return names
