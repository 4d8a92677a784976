"""`GET /v1/alerts/causes`: one alert with log evidence and ranked causes."""

from dataclasses import dataclass

from node.alerts.diagnosis import Diagnosis
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import AlertCausesQuery
from node.api.routing import Call, NoBody, route
from orca.errors import (
    ForbiddenError,
    NotFoundError,
)
from orca.model.alert import AlertCausesReply


@dataclass(frozen=True)
class CauseEndpoints:
    """The route that diagnoses one alert."""

    diagnosis: Diagnosis

    @route(
        "GET",
        "/v1/alerts/causes",
        Permission(VIEWER, Scope.SPECS),
        summary="Get an alert with its replicas' output and ranked possible causes",
        tag="alerts",
        reply=AlertCausesReply,
        query=AlertCausesQuery,
        errors=(NotFoundError, ForbiddenError),
    )
    async def show_causes(self, call: Call[AlertCausesQuery, NoBody]) -> AlertCausesReply:
        return await self.diagnosis.causes(call.caller, call.query)
