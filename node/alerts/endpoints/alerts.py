"""Alerts and silences: `/v1/alerts` and `/v1/silences`."""

from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.operator_actions import AlertService, missing_silence
from node.alerts.rule_docs import rule_views
from node.alerts.rule_engine import service_of
from node.api.caller import Caller
from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import AlertsQuery, EndQuery, ProjectQuery, RemediesQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.core.state.freshness import StateReader
from orca.errors import ConflictError, ForbiddenError, InvalidRequestError, NotFoundError
from orca.model.alerts.remedies import RemediesReply
from orca.model.alerts.views import (
    AcknowledgeRequest,
    AlertsReply,
    AlertState,
    AlertView,
    ResolveRequest,
    RulesReply,
    SilenceRequest,
    SilencesReply,
    SilenceView,
)
from orca.model.ids import ServiceId, SilenceId, split_service_id

_NAMED_MAX: Final = 10
_route: Final = partial(route, tag="alerts")


@dataclass(frozen=True)
class AlertEndpoints:
    """Routes that list, acknowledge, resolve and silence alerts."""

    queries: AlertQueries
    alerts: AlertService
    reader: StateReader

    @_route(
        "GET", "/v1/alerts", Permission(VIEWER, Scope.LIST), summary="List alerts with evidence and possible causes"
    )
    async def list_alerts(self, call: Call[AlertsQuery, NoBody]) -> AlertsReply:
        reply = await self._list(call)
        alerts = tuple(alert for alert in reply.alerts if call.query.project in {None, *alert.projects})
        overview = None if call.query.kept else self.queries.overview(alerts)
        return msgspec.structs.replace(reply, alerts=alerts, overview=overview)

    async def _list(self, call: Call[AlertsQuery, NoBody]) -> AlertsReply:
        if call.query.kept:
            kept = self.queries.kept_here(call.caller)
            return AlertsReply(observation=self.reader.observation(), alerts=kept)
        found = await self.queries.alerts(call.caller, call.query.service)
        firing = [one for one in found.alerts if one.state is AlertState.FIRING]
        alerts = await self.queries.with_summaries(call.caller, firing)
        if call.query.resolved:
            resolved = [one for one in found.alerts if one.state is AlertState.RESOLVED]
            resolved_with_diagnoses = await self.queries.with_kept_diagnoses(call.caller, resolved)
            alerts += tuple(msgspec.structs.replace(one, output=()) for one in resolved_with_diagnoses)
        return msgspec.structs.replace(found, alerts=alerts)

    @_route(
        "GET",
        "/v1/alerts/remedies",
        Permission(VIEWER, Scope.LIST),
        summary="List safe remedies for an alert without applying them",
        errors=(NotFoundError, ForbiddenError),
    )
    async def list_remedies(self, call: Call[RemediesQuery, NoBody]) -> RemediesReply:
        return await self.queries.remedies(call.caller, call.query.alert)

    @_route("GET", "/v1/alerts/rules", Permission(VIEWER, Scope.SHARED), summary="List the built-in alert rules")
    async def list_rules(self, _: Call[NoQuery, NoBody]) -> RulesReply:
        return RulesReply(rules=rule_views())

    @_route(
        "POST",
        "/v1/alerts/ack",
        Permission(DEPLOYER, Scope.SPECS, action="acknowledge_alerts"),
        summary="Acknowledge alerts",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def acknowledge(self, call: Call[NoQuery, AcknowledgeRequest]) -> AlertsReply:
        named = tuple(one.id for one in await self._find(call, call.body.alerts))
        await self.alerts.acknowledge(msgspec.structs.replace(call.body, alerts=named), by=call.author)
        return await self._named(call, named)

    @_route(
        "POST",
        "/v1/alerts/resolve",
        Permission(DEPLOYER, Scope.SPECS, action="resolve_alerts"),
        summary="Resolve alerts; later events fire them again",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def resolve(self, call: Call[NoQuery, ResolveRequest]) -> AlertsReply:
        found = await self._find(call, call.body.alerts)
        # The other alerts of a service's incident would reappear. Those behind a failed node are meant to.
        named = tuple(name for one in found for name in (one.id, *(one.stands_for if one.service else ())))
        await self.alerts.resolve(msgspec.structs.replace(call.body, alerts=named), by=call.author)
        return await self._named(call, tuple(one.id for one in found))

    @_route("GET", "/v1/silences", Permission(VIEWER, Scope.LIST), summary="List silences")
    async def list_silences(self, call: Call[ProjectQuery, NoBody]) -> SilencesReply:
        found = tuple(
            one for one in self.alerts.silences() if _is_within_projects(call.caller, one.service, one.project)
        )
        return SilencesReply(observation=self.reader.observation(), silences=found)

    @_route(
        "POST",
        "/v1/silences",
        Permission(DEPLOYER, Scope.SPECS, action="silence_alerts"),
        summary="Silence matching alerts for a period",
        errors=(ConflictError, InvalidRequestError, NotFoundError, *WRITE_ERRORS),
    )
    async def silence(self, call: Call[NoQuery, SilenceRequest]) -> SilencesReply:
        _check_scope(call.caller, call.body.service, call.body.project)
        return await self.alerts.begin_silence(call.body, by=call.author)

    @_route(
        "DELETE",
        "/v1/silences/{silence}",
        Permission(DEPLOYER, Scope.LOOKUP, action="end_silence"),
        summary="End a silence early",
        errors=CHANGE_ERRORS,
        variables={"silence": "Silence ID"},
    )
    async def end_silence(self, call: Call[EndQuery, NoBody]) -> SilencesReply:
        silence_id = SilenceId(call.path["silence"])
        held: SilenceView = self.alerts.silence(silence_id)
        if not _is_within_projects(call.caller, held.service, held.project):
            raise missing_silence(silence_id)
        return await self.alerts.end_silence(silence_id, call.query.request_id, by=call.author)

    async def _find(self, call: Call[Any, Any], alerts: tuple[str, ...]) -> list[AlertView]:
        """Return the alerts, or those that they were merged into. Raises NotFoundError and ForbiddenError."""
        if not alerts:
            raise InvalidRequestError("no alerts in the request: `alerts` must contain at least one ID")
        for one in alerts if call.caller.projects else ():
            service = service_of(one)
            if service is None:
                raise ForbiddenError(f"{call.caller.actor} is limited to projects, and {one[:80]!r} belongs to none")
            call.caller.check_project(split_service_id(service)[0])
        known = {one.id: one for one in (await self.queries.alerts(call.caller)).alerts}
        merged = {name: one for one in known.values() for name in one.stands_for}
        missing = [one for one in alerts if one not in known and one not in merged]
        if missing:
            present = ", ".join(list(known)[:_NAMED_MAX]) or "none"
            raise NotFoundError(f"alert {missing[0][:80]!r} not found; available: {present}")
        found = [known.get(name) or merged[name] for name in alerts]
        return list({one.id: one for one in found}.values())

    async def _named(self, call: Call[Any, Any], alerts: tuple[str, ...]) -> AlertsReply:
        found = await self.queries.alerts(call.caller)
        only: tuple[AlertView, ...] = tuple(one for one in found.alerts if one.id in alerts)
        return msgspec.structs.replace(found, alerts=only)


def _is_within_projects(caller: Caller, service: ServiceId | None, project: str | None) -> bool:
    """Return whether a silence on this service or project is confined to the caller's projects."""
    of = project if service is None else split_service_id(service)[0]
    return not caller.projects or of in caller.visible_projects


def _check_scope(caller: Caller, service: ServiceId | None, project: str | None) -> None:
    if not _is_within_projects(caller, service, project):
        own = ", ".join(caller.projects)
        raise ForbiddenError(f"{caller.actor} may only silence alerts of {own}; specify a service or project")
