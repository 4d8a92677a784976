"""Assemble the singleton components of one node."""

import os
from collections.abc import Callable
from pathlib import Path

from consensus.driver import ReplicaDriver
from node.core.clock.real_clock import boot_clock
from node.mesh.driver import Mesh
from node.runtime.workload_files import memory_directory, memory_places
from node.store.node_identity import Identity
from node.workloads.singletons.driver import Singletons
from node.workloads.singletons.lease_rpc import LeaseRpc
from node.workloads.singletons.watchdog_deadlines import Deadlines
from orca.config import NodeConfig
from orca.timing.clock_rng_ids import Clock


def make_singletons(
    config: NodeConfig,
    identity: Identity,
    data: Path,
    replica: ReplicaDriver,
    mesh: Mesh,
    clock: Clock,
    changed: Callable[[], None],
) -> Singletons:
    """Build the lease driver. Deadlines are stored in a memory file system, or else in the data directory."""
    in_memory = memory_directory(memory_places(os.environ, os.geteuid()))
    directory = data / "leases" if in_memory is None else in_memory / f"{identity.node}-leases"
    engine, labels = "", list[str]()
    if config.docker:  # imported only when it is used
        from node.runtime.docker.container.create_request import instance_filter
        from node.runtime.docker.engine.connection import engine_address

        engine, labels = engine_address(config.docker_url or None).url, instance_filter(identity.cluster, identity.node)
    rpc = LeaseRpc(replica, mesh, clock)
    deadlines = Deadlines(directory, engine, tuple(labels))
    return Singletons(identity.node, boot_clock, rpc, deadlines, changed=changed)
