"""The autoscaling loop, which runs while this node is the leader."""

from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Final, Protocol

import structlog
import trio

from consensus.scheduler.autoscaling import Scaler, scaling_command
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Autoscale, Command
from consensus.state.records.services import ServiceRecord
from node.api.caller import Caller
from node.api.query_param_types import SeriesOf, SeriesQuery
from node.core.state.proposer import raise_if_rejected
from node.monitoring.timeseries.queries import SeriesQueries
from node.services.autoscaling.load_metrics import CPU, IN_USE, REQUEST_RATE, loads_of
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.monitoring.timeseries import SeriesReply
from orca.model.replicas.allocation import AllocationStatus, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.units import format_duration
from orca.timing.clock_rng_ids import Clock

INTERVAL_S: Final = 15.0
WINDOW_S: Final = 60
"""Metrics are averaged over this window, because single seconds are noisy."""
_log = structlog.get_logger("orca.scaling")
FINE_S: Final = 500
"""Metrics this recent are available per second; older ones only per minute."""
Measure = Callable[[SeriesOf, str, int], Awaitable[SeriesReply]]
"""Returns a metric from all nodes for the given number of recent seconds."""


class RaftReplica(Protocol):
    """The part of the Raft replica that autoscaling needs."""

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        ...

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader."""
        ...

    @property
    def blocked(self) -> Mapping[ServiceId, str]:
        """The reason why each blocked service cannot be placed."""
        ...

    async def propose(self, command: Command) -> Outcome:
        """Return once `command` is committed and applied."""
        ...


class Autoscaler:
    """Adjusts the replica count of each autoscaled service to its load."""

    def __init__(
        self,
        replica: RaftReplica,
        clock: Clock,
        measure: Measure,
        statuses: Callable[[], Mapping[AllocationId, AllocationStatus]],
        heard: Callable[[], Collection[NodeId]] = tuple,
    ) -> None:
        self._replica = replica
        self._clock = clock
        self._measure = measure
        self._statuses = statuses
        self._heard = heard
        self._scaler = Scaler()

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await trio.sleep(INTERVAL_S)
            if not self._replica.is_leader:
                self._scaler = Scaler()  # start fresh after regaining leadership
                continue
            try:
                await self.scale_once()
            except OrcaError as error:
                _log.warning("autoscaling failed, retrying", reason=error.message)

    async def scale_once(self) -> None:
        """Evaluate every autoscaled service once. Raises OrcaError if a change is rejected."""
        found = self._replica.state.service_table.where(_is_scaled)
        self._scaler.retain([one.id for one in found])
        if not found:
            return
        replies = []
        scales = [one.spec.scale for one in found if one.spec.scale is not None]
        if any(one.cpu_percent is not None for one in scales):
            replies.append(await self._measure(SeriesOf.REPLICAS, CPU, WINDOW_S))
        if any(one.answers_per_s is not None for one in scales):
            replies.append(await self._measure(SeriesOf.SERVICES, REQUEST_RATE, WINDOW_S))
        for record in found:
            if not await self._sleep_if_idle(record):
                await self._scale(record, replies)

    async def _sleep_if_idle(self, record: ServiceRecord) -> bool:
        """Scale an idle service to zero; return whether it is now sleeping."""
        scale, now_ms = record.spec.scale, self._clock.wall()
        if scale is None or not scale.may_sleep or not record.replicas:
            return record.sleeps
        is_quiet = record.rollout.state is RolloutState.COMPLETED and record.maintenance is None
        if not is_quiet or abs(now_ms - record.updated_at_ms) < scale.idle_s * 1000:
            return False
        for since_s in dict.fromkeys((min(FINE_S, scale.idle_s), scale.idle_s)):
            reply = await self._measure(SeriesOf.SERVICES, IN_USE, since_s)
            if any(one.service == record.id for one in reply.series):
                return False
        if any(one.node in self._heard() for one in reply.silent):
            return False  # an unreachable node may still be serving it
        command = Autoscale(
            at_ms=now_ms,
            service=record.id,
            before=record.replicas,
            replicas=0,
            wanted=0,
            reason=f"no requests for {format_duration(scale.idle_s)}",
        )
        raise_if_rejected(await self._replica.propose(command))
        return True

    async def _scale(self, record: ServiceRecord, replies: list[SeriesReply]) -> None:
        scale, statuses = record.spec.scale, self._statuses()
        assert scale is not None, "only autoscaled services are evaluated"
        ready = {
            one.id
            for one in self._replica.state.allocations_of(record.id)
            if one.desired is DesiredStatus.RUNNING and (status := statuses.get(one.id)) is not None and status.is_ready
        }
        series = [one for reply in replies for one in reply.series if one.service == record.id]
        loads = loads_of(record.spec, ready, series, is_whole=not any(reply.silent for reply in replies))
        wish = self._scaler.step(record.id, scale, record.spec.replicas, loads, self._clock.now())
        blocked = self._replica.blocked.get(record.id, "")
        command = scaling_command(self._replica.state, record, wish, blocked, self._clock.wall())
        if command is not None:
            raise_if_rejected(await self._replica.propose(command))


def measure_with(series: SeriesQueries) -> Measure:
    """Return a `Measure` that queries all nodes."""
    caller = Caller(actor="scaling", origin="local", role=ApiRole.VIEWER)

    async def measure(of: SeriesOf, figure: str, since_s: int) -> SeriesReply:
        return await series.read(caller, SeriesQuery(since_s=since_s, points=4, of=of, figure=(figure,)))

    return measure


def _is_scaled(record: ServiceRecord) -> bool:
    return record.spec.scale is not None and not record.is_stopped
