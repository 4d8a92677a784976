"""The interface between the agent and a feature: the context it receives and the routes and tasks it returns."""

import random
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from node.api.route_reader import RouteReader
from node.api.routing import Route
from node.core.alerts.open_alerts import OpenAlerts
from node.core.clock.node_clock import NodeClock
from node.core.monitoring.log_export_queue import LogExportQueue
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.supervisor import Tasks
from node.mesh.driver import Handler
from node.mesh.stream_purpose import Purpose
from node.store.blobs import BlobStore
from node.store.event_log import EventLog
from node.store.event_recorder import EventRecorder
from node.store.lmdb_environment import Environment
from node.store.node_identity import Identity
from orca.config import NodeConfig
from orca.timing.clock_rng_ids import IdSource

Counters = Mapping[str, Mapping[tuple[str, ...], int]]
"""Live counts by metric family and label values; `node.monitoring.prometheus.exposition` describes each family."""


@dataclass(frozen=True, kw_only=True)
class NodeContext:
    """The dependencies that the agent creates before any feature."""

    config: NodeConfig
    identity: Identity
    clock: NodeClock
    ids: IdSource
    data_path: Path
    environment: Environment
    blobs: BlobStore
    events: EventLog
    record: EventRecorder
    observed: WatchedObservedTable
    alerts: OpenAlerts = field(default_factory=OpenAlerts)
    routes: RouteReader = field(default_factory=RouteReader)
    log_export: LogExportQueue = field(default_factory=LogExportQueue)

    def rng(self) -> random.Random:
        """Return a new random generator, so that no two components share one."""
        return random.Random()


@dataclass(frozen=True, kw_only=True)
class Feature:
    """Tasks are restarted when they fail. `early_tasks` start before Raft, `tasks` once the API listens."""

    routes: tuple[Route, ...] = ()
    mesh_handlers: Mapping[Purpose, Handler] = field(default_factory=dict)
    early_tasks: Tasks = field(default_factory=dict)
    tasks: Tasks = field(default_factory=dict)
    counters: Counters = field(default_factory=dict)
