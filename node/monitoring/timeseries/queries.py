"""Query time series from all nodes that respond."""

from dataclasses import dataclass

import msgspec
import trio

from node.api.caller import Caller
from node.api.peer_client import RESPONSE_TIMEOUT_S, PeerClients
from node.api.query_param_types import SeriesOf, SeriesQuery
from node.core.state.freshness import StateReader
from node.monitoring.timeseries.aggregation import Point
from node.monitoring.timeseries.reader import SeriesReader
from node.monitoring.timeseries.series_names import Subject, split_series
from orca.errors import ForbiddenError, InvalidRequestError, OrcaError
from orca.model.ids import NodeId
from orca.model.monitoring.timeseries import SeriesPoint, SeriesReply, SeriesView
from orca.model.observation import NodeSilence


@dataclass(frozen=True)
class SeriesQueries:
    """Reads for the API, the autoscaler and `orca ask`."""

    node_name: str
    history: SeriesReader
    peers: PeerClients
    reader: StateReader

    async def read(self, caller: Caller, query: SeriesQuery) -> SeriesReply:
        """Return the series that `caller` may see. Raises InvalidRequestError and ForbiddenError."""
        if query.until_s >= query.since_s:
            raise InvalidRequestError(
                f"`until_s` ({query.until_s}) must be less than `since_s` ({query.since_s}): both are seconds ago"
            )
        if query.of is SeriesOf.NODES and caller.projects:
            raise ForbiddenError(f"{caller.actor} is limited to projects and cannot read node metrics")
        replies: list[SeriesReply] = []
        silent: list[NodeSilence] = []

        async def other(far: PeerClients, node: NodeId) -> None:
            try:
                with trio.fail_after(RESPONSE_TIMEOUT_S):
                    async with far.client(node, caller) as client:
                        replies.append(await client.series(query_of(query)))
            except (OrcaError, trio.TooSlowError) as error:
                silent.append(far.unreachable(node, error))

        async with trio.open_nursery() as nursery:
            for node in self.peers.others_for(caller):
                nursery.start_soon(other, self.peers, node)
            own = await self._own(caller, query)
        series = [one for reply in (own, *replies) for one in reply.series]
        series.sort(key=lambda one: (one.service or "", one.slot or 0, one.allocation or "", one.node_name, one.figure))
        return msgspec.structs.replace(own, series=tuple(series), silent=tuple(silent))

    async def _own(self, caller: Caller, query: SeriesQuery) -> SeriesReply:
        observation = self.reader.observation()
        now_s = observation.at_ms // 1000
        step_s, found = await self.history.read(
            now_s - query.since_s,
            now_s - query.until_s + 1,
            lambda name: _is_wanted(query, caller, *split_series(name)),
            now_s=now_s,
            points_max=query.points,
        )
        views = tuple(
            self._view(name, points, observation.observer, self.node_name)
            for name, points in sorted(found.items())
            if points
        )
        return SeriesReply(observation=observation, step_s=step_s, series=views)

    def _view(self, name: str, points: list[Point], node: NodeId, node_name: str) -> SeriesView:
        figure, subject = split_series(name)
        return SeriesView(
            figure=figure,
            node=node,
            node_name=node_name,
            service=subject.service,
            allocation=subject.allocation,
            slot=None if subject.allocation is None else subject.slot,
            points=tuple(SeriesPoint(one.at_s, _short(one.mean), _short(one.peak)) for one in points),
        )


def query_of(query: SeriesQuery) -> tuple[tuple[str, str | int | bool | None], ...]:
    """Convert `query` to the client's parameter list."""
    fixed: tuple[tuple[str, str | int | bool | None], ...] = (
        ("since_s", query.since_s),
        ("until_s", query.until_s),
        ("points", query.points),
        ("of", query.of.value),
        ("service", query.service),
        ("allocation", query.allocation),
    )
    return (*fixed, *(("figure", one) for one in query.figure))


def _is_wanted(query: SeriesQuery, caller: Caller, figure: str, subject: Subject) -> bool:
    kinds = {SeriesOf.REPLICAS: subject.allocation is not None, SeriesOf.NODES: subject.service is None}
    is_of_service = subject.service is not None and subject.allocation is None
    return (
        kinds.get(query.of, is_of_service)
        and (not query.figure or figure in query.figure)
        and (query.service is None or subject.service == query.service)
        and (query.allocation is None or subject.allocation == query.allocation)
        and (subject.service is None or caller.can_access_service(subject.service))
    )


def _short(value: float) -> float:
    """Round to six significant digits, the precision of the stored samples."""
    return float(f"{value:.6g}")
