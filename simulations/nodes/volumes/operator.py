"""A simulated operator of databases. It checks what `node.app_data.volumes.volume_operations` checks."""

from collections.abc import Callable
from functools import partial
from typing import Final

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.moves.volume_moves import target_refusal
from consensus.state.cluster import ClusterState
from consensus.state.commands import AcceptEmptyVolumes, DrainNode, PutServices, RestartService
from consensus.state.commands.volume_transfers import (
    CancelMove,
    MoveVolume,
    PromoteFileStandby,
    RemoveFileStandby,
    RemoveVolume,
    SetFileStandby,
)
from consensus.state.queries.services.succession import restarted_template
from consensus.state.queries.volume_transfers import BEFORE_SWITCH, active_moves, file_standbys_of
from consensus.state.queries.volumes.groups import VolumeGroup, group_of, groups_on
from consensus.state.queries.volumes.locations import losses_of
from orca.model.ids import NodeId, ServiceId, ServiceName
from orca.model.nodes.facts import NodeAvailability
from orca.model.spec.rollout import DeploySpec
from orca.model.spec.service import (
    ContainerImage,
    DisconnectSpec,
    MountKind,
    MountSpec,
    PortSpec,
    ProbeSpec,
    RouteSpec,
    ServiceSpec,
    TcpCheck,
)
from simulations.fault_selection import FaultMix
from simulations.nodes.cluster import Cluster, Ids
from simulations.nodes.container_engine import Image
from simulations.nodes.operator import domain_of, service_of
from simulations.nodes.operator_base import OperatorBase, entry_of
from simulations.nodes.volumes.context import situation_of
from simulations.world import World

INTERVALS_MS: Final = (1_000, 3_000, 8_000, 20_000)
PAUSES_MS: Final = (1_000, 5_000, 5_000)
LOSS_S: Final = 6.0
"""Mean seconds until the operator responds to lost data."""


class VolumeOperator(OperatorBase):
    """Makes random changes, each based on what one random node sees."""

    def __init__(self, world: World, cluster: Cluster, mood: FaultMix, services: int) -> None:
        self._actions: dict[str, Callable[[SchedulingContext], None]] = {
            "move": self._move,
            "cancel": self._cancel,
            "standby": self._change_standby,
            "promote": self._promote,
            "drain": self._change_drain,
            "deploy": lambda _: self.deploy(self._rng.pick(self.services)),
            "restart": self._restart,
        }
        super().__init__(world, cluster, tuple(self._actions))
        self.services = [service_of(number) for number in range(1, services + 1)]
        self._mood = mood
        self._ids = Ids(self._rng)

    def start(self) -> None:
        """Start making changes."""
        for knob, action in self._actions.items():
            if self._mood.has(knob):
                self._repeat(self._mood[knob], partial(self._act, action))
        if self._mood.has("recreate"):
            self._repeat(LOSS_S, partial(self._act, lambda situation: self.resolve_losses(situation.state)))
        for _ in self.services if self._mood.has("standby") else ():
            self._act(self._change_standby)

    def _act(self, action: Callable[[SchedulingContext], None]) -> None:
        if sessions := [one for one in self._cluster.sessions if one.is_live]:
            action(situation_of(self._rng.pick(sessions)))

    def deploy(self, service: ServiceId) -> None:
        """Deploy a new version of a database with one or two volumes, each named or a bind."""
        manners, name = self._world.random_stream(f"service {service}"), service.partition("/")[2]
        mounts = tuple(
            MountSpec(target=f"/{part}", kind=MountKind.BIND, source=f"/srv/{name}/{part}")
            if manners.happens(0.25)
            else MountSpec(target=f"/{part}", source=f"{name}-{part}")
            for part in ("data", "wal")[: manners.between(1, 2)]
        )
        spec = ServiceSpec(
            name=ServiceName(name),
            source=ContainerImage(image=f"{Image.GOOD.value}:{len(self.commands)}"),
            mounts=mounts,
            ports=(PortSpec(port=80),),
            routes=(RouteSpec(domain=domain_of(service)),),
            readiness=ProbeSpec(check=TcpCheck(), interval_s=1.0) if manners.happens(0.6) else None,
            drain_timeout_s=1.0,
            stop_timeout_s=2.0,
            disconnect=DisconnectSpec(replace_after_s=manners.pick((3.0, 10.0))),
            deploy=DeploySpec(deadline_s=manners.pick((30.0, 600.0))),
        )
        self._submit(PutServices(entries=(entry_of(spec),), **self._stamp()), [service], "deploy")

    def drain(self, node: NodeId, *, deadline_s: float | None = None) -> None:
        """Drain `node` with its volumes."""
        stamp = self._stamp()
        deadline = None if deadline_s is None else stamp["at_ms"] + int(deadline_s * 1000)
        self._submit(DrainNode(node=node, with_volumes=True, deadline_at_ms=deadline, **stamp), [], "drain")

    def remove_standby(self, standby: str, volume: str) -> None:
        """Remove a standby."""
        self._submit(RemoveFileStandby(volume=volume, standby=standby, **self._stamp()), [], "standby")

    def remove_set_aside(self, volume: str) -> None:
        """Delete the data of `volume` that was set aside."""
        command = RemoveVolume(volume=volume, removal=self._ids.fresh(), is_set_aside=True, **self._stamp())
        self._submit(command, [], "move")

    def resolve_losses(self, state: ClusterState) -> None:
        """Promote the standby of each lost volume, or else accept an empty one."""
        for record in state.services.values():
            for loss in losses_of(state, record.spec)[:1]:
                volumes = (loss.volume.id,)
                standby = next((one for one in file_standbys_of(state, volumes) if one.data_at_ms is not None), None)
                if standby is None:
                    self._submit(AcceptEmptyVolumes(service=record.id, **self._stamp()), [], "deploy")
                elif not any(one.phase in BEFORE_SWITCH for one in active_moves(state, volumes)):
                    move = self._ids.fresh()
                    command = PromoteFileStandby(volume=loss.volume.id, standby=standby.id, move=move, **self._stamp())
                    self._submit(command, [], "promote")

    def _pick_copy(self, situation: SchedulingContext) -> tuple[VolumeGroup, NodeId] | None:
        """Pick a group on a live node, and a node that could take it."""
        live = sorted(situation.places.sites)
        groups = (group for node in live for group in groups_on(situation.state, node))
        pairs = [
            (one, to) for one in groups for to in live if to != one.node and not target_refusal(situation, one, to)
        ]
        return self._rng.pick(pairs) if pairs else None

    def _move(self, situation: SchedulingContext) -> None:
        if (found := self._pick_copy(situation)) is not None:
            group, target = found
            volume = self._rng.pick(group.volumes).id
            command = MoveVolume(
                volume=volume, move=self._ids.fresh(), source=group.node, target=target, **self._stamp()
            )
            self._submit(command, [], "move")

    def _cancel(self, situation: SchedulingContext) -> None:
        if moves := [one for one in situation.state.volume_moves.values() if one.phase in BEFORE_SWITCH]:
            move = self._rng.pick(moves)
            self._submit(CancelMove(volume=move.volumes[0].id, move=move.id, **self._stamp()), [], "cancel")

    def _change_standby(self, situation: SchedulingContext) -> None:
        standbys = list(situation.state.standbys.values())
        if standbys and self._rng.happens(0.15):
            standby = self._rng.pick(standbys)
            self.remove_standby(standby.id, standby.volumes[0].id)
        elif (found := self._pick_copy(situation)) is not None:
            command = SetFileStandby(
                volume=found[0].volumes[0].id,
                standby=self._ids.fresh(),
                source=found[0].node,
                target=found[1],
                interval_ms=self._rng.pick(INTERVALS_MS),
                pause_max_ms=self._rng.pick(PAUSES_MS),
                **self._stamp(),
            )
            self._submit(command, [], "standby")

    def _promote(self, situation: SchedulingContext) -> None:
        for standby in situation.state.standbys.values():
            volume = standby.volumes[0].id
            group = group_of(situation.state, volume, standby.source)
            is_gone = standby.source not in situation.places.sites and standby.data_at_ms is not None
            if is_gone and group is not None and not target_refusal(situation, group, standby.target):
                command = PromoteFileStandby(volume=volume, standby=standby.id, move=self._ids.fresh(), **self._stamp())
                self._submit(command, [], "promote")
                return

    def _change_drain(self, situation: SchedulingContext) -> None:
        nodes = situation.state.nodes
        if closed := [name for name, one in nodes.items() if one.availability is not NodeAvailability.ACTIVE]:
            self.undrain(self._rng.pick(closed))
        else:
            self.drain(self._rng.pick(list(nodes)), deadline_s=self._rng.pick((None, None, 3.0)))

    def _restart(self, situation: SchedulingContext) -> None:
        if (record := situation.state.services.get(self._rng.pick(self.services))) is not None:
            template = restarted_template(situation.state, record.current.template, str(len(self.commands)))
            self._submit(RestartService(service=record.id, template=template, **self._stamp()), [record.id], "restart")
