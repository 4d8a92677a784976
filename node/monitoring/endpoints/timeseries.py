"""`GET /v1/series`: metrics over time."""

from dataclasses import dataclass

from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import SeriesQuery
from node.api.routing import Call, NoBody, route
from node.monitoring.timeseries.queries import SeriesQueries
from orca.errors import ForbiddenError, InvalidRequestError
from orca.model.monitoring.timeseries import SeriesReply


@dataclass(frozen=True)
class SeriesEndpoints:
    """The route that queries time series."""

    series: SeriesQueries

    @route(
        "GET",
        "/v1/series",
        Permission(VIEWER, Scope.LIST),
        summary="Query time series of replicas, service traffic or nodes",
        tag="allocations",
        errors=(InvalidRequestError, ForbiddenError),
    )
    async def list_series(self, call: Call[SeriesQuery, NoBody]) -> SeriesReply:
        return await self.series.read(call.caller, call.query)
