"""The diagnosis of one alert or one service."""

from dataclasses import dataclass

from node.alerts.alert_details import AlertDetails
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import AlertCausesQuery
from node.api.routing import Call, NoBody, NoQuery, route
from orca.errors import ForbiddenError, NotFoundError
from orca.model.alerts.views import AlertCausesReply, DiagnosisReply
from orca.model.ids import ProjectName, ServiceName, service_id


@dataclass(frozen=True)
class CauseEndpoints:
    """Routes that diagnose one alert or service."""

    details: AlertDetails

    @route(
        "GET",
        "/v1/alerts/causes",
        Permission(VIEWER, Scope.SPECS),
        summary="Get an alert with its replicas' output and ranked possible causes",
        tag="alerts",
        errors=(NotFoundError, ForbiddenError),
    )
    async def show_causes(self, call: Call[AlertCausesQuery, NoBody]) -> AlertCausesReply:
        return await self.details.causes(call.caller, call.query)

    @route(
        "GET",
        "/v1/services/{project}/{name}/diagnosis",
        Permission(VIEWER, Scope.PATH),
        summary="Diagnose a failing service, even before an alert fires",
        tag="alerts",
        errors=(NotFoundError,),
        variables={"project": "Project name", "name": "Service name"},
    )
    async def diagnose_service(self, call: Call[NoQuery, NoBody]) -> DiagnosisReply:
        service = service_id(ProjectName(call.path["project"]), ServiceName(call.path["name"]))
        return await self.details.of_service(call.caller, service)
