"""Autoscale services under varying load, as `node.services.autoscaling.driver` does.

A service's load (`work`) is measured in fully busy replicas. Its replicas share the load up to their capacity, and the
leader sees only the metrics of the nodes that it can reach.
"""

from collections.abc import Mapping
from typing import Final

from consensus.scheduler.autoscaling import Scaler, scaling_command
from consensus.state.records.services import ServiceRecord
from node.services.autoscaling.load_metrics import CPU, loads_of
from orca.model.ids import NodeId, ProjectName, ServiceId, ServiceName
from orca.model.monitoring.timeseries import SeriesPoint, SeriesView
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import ContainerImage, PortSpec, Resources, RouteSpec, ServiceSpec
from orca.model.units import MilliCpu
from simulations.nodes.cluster import Cluster
from simulations.nodes.container_engine import Image
from simulations.nodes.node import Daemon
from simulations.world import World

INTERVAL_S: Final = 15.0
PROJECT: Final = ProjectName("busy")
MAX_REPLICAS: Final = 6
CPU_MILLI: Final = 10
TARGET_PERCENT: Final = 50
NOISE: Final = 0.05
"""Maximum relative error of the reported metrics."""


def spec_of(number: int) -> ServiceSpec:
    """Build autoscaled service `number`."""
    return ServiceSpec(
        name=ServiceName(f"busy{number}"),
        project=PROJECT,
        source=ContainerImage(image=f"{Image.GOOD.value}:1"),
        ports=(PortSpec(port=80),),
        routes=(RouteSpec(domain=f"busy{number}.test"),),
        scale=ScaleSpec(copies_max=MAX_REPLICAS, cpu_percent=TARGET_PERCENT),
        resources=Resources(cpu_milli=MilliCpu(CPU_MILLI)),
        stop_timeout_s=2.0,
        drain_timeout_s=1.0,
    )


class Scaling:
    """The load on the autoscaled services, and the leaders' autoscalers."""

    def __init__(self, world: World, cluster: Cluster, count: int) -> None:
        self.specs = [spec_of(number) for number in range(1, count + 1)]
        self.work: dict[ServiceId, float] = dict.fromkeys((one.id for one in self.specs), TARGET_PERCENT / 100)
        self.changed_at: dict[ServiceId, float] = dict.fromkeys(self.work, 0.0)
        self._world = world
        self._cluster = cluster
        self._rng = world.random_stream("scaling")
        self._scalers: dict[Daemon, Scaler] = {}
        self._is_over = False

    def start(self, every_s: float) -> None:
        """Start the autoscalers, and change the load every `every_s` on average until `stop`."""
        if self.work:
            self._world.after(INTERVAL_S, self._evaluate)
            self._world.after(self._rng.pause_s(every_s), lambda: self._change(every_s))

    def stop(self) -> None:
        """Stop changing the load."""
        self._is_over = True

    def set_load(self, service: ServiceId, replicas: float) -> None:
        """Set the load so that the service needs `replicas` replicas."""
        self._world.note(f"{service} has work for {replicas:.2f} replicas")
        self.work[service] = replicas * TARGET_PERCENT / 100
        self.changed_at[service] = self._world.now

    def _change(self, every_s: float) -> None:
        if not self._is_over:
            self.set_load(self._rng.pick(list(self.work)), self._rng.uniform(0, MAX_REPLICAS + 2))
            self._world.after(self._rng.pause_s(every_s), lambda: self._change(every_s))

    # The leader's autoscaler.

    def _evaluate(self) -> None:
        leaders = [one.session for one in self._cluster.hosts.values() if one.session and one.replica.is_leader]
        # A re-elected or restarted leader starts without history.
        self._scalers = {session: self._scalers.get(session) or Scaler() for session in leaders}
        for session, scaler in self._scalers.items():
            if not session.lifetime.is_paused:
                self._evaluate_on_leader(session, scaler)
        self._world.after(INTERVAL_S, self._evaluate)

    def _evaluate_on_leader(self, session: Daemon, scaler: Scaler) -> None:
        services = session.replica.state.services.values()
        found = [one for one in services if one.spec.scale is not None and not one.is_stopped]
        scaler.retain([one.id for one in found])
        for record in found:
            self._evaluate_service(session, scaler, record)

    def _evaluate_service(self, session: Daemon, scaler: Scaler, record: ServiceRecord) -> None:
        scale, replica = record.spec.scale, session.replica
        assert scale is not None, "only who scales itself is looked at"
        statuses = session.observed.statuses
        ready = {
            one.id
            for one in replica.state.allocations_of(record.id)
            if one.desired is DesiredStatus.RUNNING and one.id in statuses and statuses[one.id].is_ready
        }
        told = self._metrics(session.node, record.id)
        series = [one for found in told.values() for one in found]
        loads = loads_of(record.spec, ready, series, is_whole=len(told) == len(self._cluster.hosts))
        wish = scaler.step(record.id, scale, record.spec.replicas, loads, session.now())
        blocked = replica.replica.blocked.get(record.id, "")
        command = scaling_command(replica.state, record, wish, blocked, session.wall())
        if command is not None:
            replica.propose(command, lambda _: None)

    def _metrics(self, asker: NodeId, service: ServiceId) -> Mapping[NodeId, list[SeriesView]]:
        """Return the CPU usage of each replica, by reporting node."""
        network = self._cluster.network
        replicas = {
            host.node: [
                name
                for name, one in host.engine.containers.items()
                if one.assignment.allocation.service == service and host.engine.responds(name)
            ]
            for host in self._cluster.hosts.values()
        }
        share = min(1.0, self.work[service] / max(1, sum(map(len, replicas.values()))))
        found = {}
        for node, names in replicas.items():
            is_reached = not (network.is_cut(asker, node) or network.is_cut(node, asker))
            if self._cluster.hosts[node].is_up and (node == asker or is_reached):
                found[node] = [
                    SeriesView(figure=CPU, node=node, service=service, allocation=name, points=(self._point(share),))
                    for name in names
                ]
        return found

    def _point(self, share: float) -> SeriesPoint:
        used = CPU_MILLI * share * self._rng.uniform(1 - NOISE, 1 + NOISE)
        return SeriesPoint(at_s=int(self._world.now), mean=used, peak=used)
