"""User-defined alert rules: `/v1/alerts/own-rules`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

from node.alerts.operator_actions import AlertService
from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import EndQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, Call, NoBody, NoQuery, route
from orca.errors import ConflictError, InvalidRequestError
from orca.model.alerts.custom_rules import OwnRulesReply, OwnRulesRequest

_route: Final = partial(route, tag="alerts")


@dataclass(frozen=True)
class CustomRuleEndpoints:
    """Routes that manage custom alert rules."""

    alerts: AlertService

    @_route("GET", "/v1/alerts/own-rules", Permission(VIEWER, Scope.CLUSTER), summary="List custom alert rules")
    async def list_own_rules(self, call: Call[NoQuery, NoBody]) -> OwnRulesReply:
        return self.alerts.own_rules()

    @_route(
        "PUT",
        "/v1/alerts/own-rules",
        Permission(ADMIN, Scope.CLUSTER, action="put_alert_rules"),
        summary="Replace all custom alert rules",
        errors=(ConflictError, InvalidRequestError, *WRITE_ERRORS),
    )
    async def put_own_rules(self, call: Call[NoQuery, OwnRulesRequest]) -> OwnRulesReply:
        return await self.alerts.put_own_rules(call.body, by=call.author)

    @_route(
        "DELETE",
        "/v1/alerts/own-rules/{rule}",
        Permission(ADMIN, Scope.CLUSTER, action="remove_alert_rules"),
        summary="Remove a custom alert rule",
        errors=CHANGE_ERRORS,
        variables={"rule": "Rule name"},
    )
    async def remove_own_rule(self, call: Call[EndQuery, NoBody]) -> OwnRulesReply:
        return await self.alerts.remove_own_rule(call.path["rule"], call.query.request_id, by=call.author)
