"""A simulated operator that changes services and nodes."""

from collections.abc import Callable, Sequence
from typing import Any, Final

import msgspec

from consensus.state.commands import (
    CordonNode,
    DrainNode,
    PromoteService,
    PutServices,
    RemoveQuota,
    RestartService,
    RollbackService,
    ScaleService,
    SetQuota,
    SpecEntry,
    StartService,
    StopService,
    UndrainNode,
)
from consensus.state.queries.services.succession import restarted_template
from orca.model.ids import DEFAULT_PROJECT, NodeId, ProjectName, ServiceId, ServiceName, SpecRevision, split_service_id
from orca.model.nodes.facts import NodeAvailability
from orca.model.spec.rollout import DeploySpec, DeployStrategy, UpdateOrder
from orca.model.spec.service import (
    DEFAULT_PRIORITY,
    PREEMPTION_DISTANCE,
    ContainerImage,
    DisconnectSpec,
    PortSpec,
    ProbeSpec,
    Resources,
    RouteSpec,
    ServiceSpec,
    SingletonSpec,
    TcpCheck,
)
from orca.model.units import MilliCpu
from simulations.fault_selection import FaultMix
from simulations.nodes.cluster import Cluster
from simulations.nodes.container_engine import Image
from simulations.nodes.operator_base import OperatorBase, entry_of
from simulations.world import World

BAD_IMAGES: Final = (Image.SICK, Image.CRASHING, Image.MISSING)
REPLICAS_MAX: Final = 4


SINGLETON_PROJECT: Final = ProjectName("alone")
PREEMPTING_PROJECT: Final = ProjectName("crowd")
SINGLETON_S: Final = 8.0
"""Mean seconds between singleton deploys."""
LEASE_S: Final = 10.0
"""Longer than it takes to reschedule a replica, so that only the lease prevents two from overlapping."""


def service_of(number: int) -> ServiceId:
    """Return the id of service `number`."""
    return ServiceId(f"default/s{number}")


def domain_of(service: ServiceId) -> str:
    """Return the domain that routes to the service."""
    return f"{service.partition('/')[2]}.test"


class Operator(OperatorBase):
    """Makes random changes, one at a time per service."""

    def __init__(self, world: World, cluster: Cluster, mood: FaultMix, services: int, cpu_milli: int) -> None:
        super().__init__(
            world, cluster, ("deploy", "staged", "bad_image", "scale", "restart", "drain", "stop", "quota")
        )
        self.services = [service_of(number) for number in range(1, services + 1)]
        """The services that receive traffic. Singletons are excluded, as they are unavailable while they move."""
        self.singletons = [
            ServiceId(f"{SINGLETON_PROJECT}/one{number + 1}") for number in range(round(mood["singleton"]))
        ]
        self._mood = mood
        self._cpu_milli = cpu_milli
        self._versions = 0

    # Actions.

    def start(self) -> None:
        """Start making changes."""
        actions: dict[str, Callable[[], None]] = {
            "deploy": lambda: self._deploy_some(Image.GOOD, DeployStrategy.ROLLING, "deploy"),
            "staged": self._deploy_staged,
            "bad_image": lambda: self._deploy_some(self._rng.pick(BAD_IMAGES), self._any_strategy(), "bad_image"),
            "scale": self._scale,
            "restart": self._restart,
            "drain": self._drain,
            "stop": self._stop_or_start,
            "quota": self._change_quota,
        }
        for knob, action in actions.items():
            if self._mood.has(knob):
                self._repeat(self._mood[knob], action)
        if self.singletons:
            self._repeat(SINGLETON_S, lambda: self.deploy_singletons(self._rng.pick(self.singletons)))

    def deploy(self, services: list[ServiceId], image: Image, knob: str = "deploy", **deploy: Any) -> None:
        """Deploy a new version of `services` in one request."""
        self._versions += 1
        entries = tuple(self._entry(service, f"{image.value}:{self._versions}", deploy) for service in services)
        self._submit(PutServices(entries=entries, **self._stamp()), services, knob)

    def put(self, specs: Sequence[ServiceSpec]) -> None:
        """Deploy the given specs."""
        self._submit(PutServices(entries=tuple(map(entry_of, specs)), **self._stamp()), [], "deploy")

    def renew(self, spec: ServiceSpec) -> None:
        """Redeploy a service with a working image and no other change."""
        self._versions += 1
        self.put([msgspec.structs.replace(spec, source=ContainerImage(image=f"{Image.GOOD.value}:{self._versions}"))])

    def deploy_singletons(self, *services: ServiceId) -> None:
        """Deploy a new version of each singleton that has no command pending."""
        free = [one for one in services if one not in self._busy]
        if free:
            self._versions += 1
            specs = [self._make_singleton(one, f"{Image.GOOD.value}:{self._versions}") for one in free]
            entries = tuple(entry_of(spec) for spec in specs)
            self._submit(PutServices(entries=entries, **self._stamp()), free, "deploy")

    def _make_singleton(self, service: ServiceId, image: str) -> ServiceSpec:
        project, name = split_service_id(service)
        return ServiceSpec(
            name=name,
            project=project,
            source=ContainerImage(image=image),
            ports=(PortSpec(port=80),),
            routes=(RouteSpec(domain=domain_of(service)),),
            singleton=SingletonSpec(lease_s=LEASE_S),
            resources=Resources(cpu_milli=MilliCpu(1)),
            stop_timeout_s=2.0,
            drain_timeout_s=1.0,
            disconnect=DisconnectSpec(replace_after_s=1.0),
            deploy=DeploySpec(order=UpdateOrder.STOP_FIRST),
        )

    def deploy_preempting(self, count: int, replicas: int, cpu_milli: int) -> None:
        """Deploy `count` preempting services of increasing priority."""
        self._versions += 1
        specs = [
            ServiceSpec(
                name=ServiceName(f"vip{number}"),
                project=PREEMPTING_PROJECT,
                source=ContainerImage(image=f"{Image.GOOD.value}:{self._versions}"),
                replicas=replicas,
                priority=DEFAULT_PRIORITY + 2 * PREEMPTION_DISTANCE * number,
                preempts=True,
                resources=Resources(cpu_milli=MilliCpu(cpu_milli)),
                stop_timeout_s=2.0,
            )
            for number in range(1, count + 1)
        ]
        self.put(specs)

    def remove_preempting(self) -> None:
        """Remove the preempting services."""
        self._submit(PutServices(entries=(), prune_projects=(PREEMPTING_PROJECT,), **self._stamp()), [], "deploy")

    def _change_quota(self) -> None:
        """Set a random replica quota for the project, or an unlimited one."""
        project = DEFAULT_PROJECT
        replicas = None if self._rng.happens(0.2) else self._rng.between(1, REPLICAS_MAX) * len(self.services)
        self._submit(SetQuota(project=project, copies=replicas, cpu_milli=10**9, **self._stamp()), [], "quota")

    def lift_quotas(self) -> None:
        """Remove the project's quota."""
        self._submit(RemoveQuota(project=DEFAULT_PROJECT, **self._stamp()), [], "quota")

    def _entry(self, service: ServiceId, image: str, deploy: dict[str, Any]) -> SpecEntry:
        return entry_of(self._make_spec(service, image, deploy))

    def _make_spec(self, service: ServiceId, image: str, deploy: dict[str, Any]) -> ServiceSpec:
        """Build a spec. Settings that stay fixed across deploys derive from the service name; the rest are random."""
        manners, chance = self._world.random_stream(f"service {service}"), self._rng
        is_probed = manners.happens(0.6)
        probe = ProbeSpec(check=TcpCheck(), interval_s=manners.pick((1.0, 2.0, 5.0)), failure_threshold=2)
        rules = {
            "max_surge": manners.pick((1, 1, 2)),
            "max_unavailable": manners.pick((0, 0, 1)),
            "min_healthy_time_s": manners.pick((0.0, 0.0, 1.0, 3.0)),
            "deadline_s": manners.pick((15.0, 30.0, 60.0)),
            "auto_rollback": manners.happens(0.3),
            **deploy,
        }
        return ServiceSpec(
            name=ServiceName(service.partition("/")[2]),
            source=ContainerImage(image=image),
            replicas=chance.between(1, REPLICAS_MAX),
            ports=(PortSpec(port=80),),
            routes=(RouteSpec(domain=domain_of(service)),),
            readiness=probe if is_probed else None,
            liveness=probe if is_probed and manners.happens(0.3) else None,
            resources=Resources(cpu_milli=MilliCpu(self._cpu_milli)),
            drain_timeout_s=manners.pick((1.0, 3.0)),
            stop_timeout_s=2.0,
            disconnect=DisconnectSpec(replace_after_s=manners.pick((3.0, 3.0, 10.0))),
            deploy=DeploySpec(**rules),
        )

    def _any_strategy(self) -> DeployStrategy:
        strategies = (DeployStrategy.ROLLING, DeployStrategy.CANARY, DeployStrategy.BLUE_GREEN)
        return self._rng.pick((DeployStrategy.ROLLING, *strategies))

    def _free(self) -> list[ServiceId]:
        return [service for service in self.services if service not in self._busy]

    def _deploy_some(self, image: Image, strategy: DeployStrategy, knob: str) -> None:
        free = self._free()
        if free:
            self.deploy([self._rng.pick(free)], image, knob, strategy=strategy)

    def _deploy_staged(self) -> None:
        """Start a canary or blue-green deploy, or half of the time request a promotion instead."""
        free = self._free()
        if not free:
            return
        service = self._rng.pick(free)
        if self._rng.happens(0.5):
            self._submit(PromoteService(service=service, **self._stamp()), [service], "staged")
            return
        self.deploy(
            [service],
            Image.GOOD,
            "staged",
            strategy=self._rng.pick((DeployStrategy.CANARY, DeployStrategy.BLUE_GREEN)),
            auto_promote_s=self._rng.pick((None, 1.0, 5.0)),
            keep_old_s=self._rng.pick((0.0, 0.0, 4.0)),
        )

    def _scale(self) -> None:
        free = self._free()
        if free:
            service = self._rng.pick(free)
            replicas = self._rng.between(0 if self._rng.happens(0.2) else 1, REPLICAS_MAX)
            self._submit(ScaleService(service=service, replicas=replicas, **self._stamp()), [service], "scale")

    def _restart(self) -> None:
        free = self._free()
        if not free:
            return
        service = self._rng.pick(free)
        leader = self._cluster.leader
        record = None if leader is None else leader.replica.state.services.get(service)
        if leader is None or record is None:
            return
        if self._rng.happens(0.5):
            to = SpecRevision(self._rng.pick(record.revisions).revision)
            self._submit(RollbackService(service=service, to=to, **self._stamp()), [service], "restart")
            return
        self._versions += 1
        template = f"{record.current.template.partition('+')[0]}+{self._versions}"
        if self._versions % 3:  # every third restart is one with `--fresh`
            template = restarted_template(leader.replica.state, record.current.template, str(self._versions))
        self._submit(RestartService(service=service, template=template, **self._stamp()), [service], "restart")

    def _stop_or_start(self) -> None:
        free = self._free()
        if free:
            service = self._rng.pick(free)
            is_stop, stamp = self._rng.happens(0.5), self._stamp()
            command = StopService(service=service, **stamp) if is_stop else StartService(service=service, **stamp)
            self._submit(command, [service], "stop")

    def _drain(self) -> None:
        """Undrain a node if any is unavailable; otherwise drain or cordon one."""
        node = self._rng.pick(list(self._cluster.hosts))
        leader = self._cluster.leader
        closed = (
            []
            if leader is None
            else [
                name
                for name, one in leader.replica.state.nodes.items()
                if one.availability is not NodeAvailability.ACTIVE
            ]
        )
        if closed:
            self._submit(UndrainNode(node=self._rng.pick(closed), **self._stamp()), [], "drain")
        elif self._rng.happens(0.3):
            self._submit(CordonNode(node=node, **self._stamp()), [], "drain")
        else:
            self.drain(node)

    def drain(self, node: NodeId) -> None:
        """Drain `node`."""
        self._submit(DrainNode(node=node, **self._stamp()), [], "drain")

    def scale(self, service: ServiceId, replicas: int) -> None:
        """Set the replica count of a service."""
        self._submit(ScaleService(service=service, replicas=replicas, **self._stamp()), [service], "scale")
