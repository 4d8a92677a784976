"""Evaluate alerts on demand from the events of all nodes."""

from dataclasses import dataclass

import msgspec
import trio

from node.alerts.acknowledgements import resolutions, with_operator_actions
from node.alerts.notifications.channel_management import ChannelService
from node.alerts.operator_actions import AlertService
from node.alerts.remedies import remedies_of
from node.alerts.rule_engine import evaluate, service_of
from node.alerts.service_interfaces import ServiceReads
from node.api.caller import Caller
from node.api.query_param_types import EVENTS_LIMIT_MAX, EventsQuery
from node.cluster.membership import Membership
from node.monitoring.event_merge import merge_events
from node.monitoring.event_queries import EventQueries
from orca.errors import NotFoundError
from orca.model.alert import (
    AlertsReply,
)
from orca.model.core_api_view import EventsReply
from orca.model.event import EventKind
from orca.model.ids import ServiceId, split_service_id
from orca.model.remedy import RemediesReply


@dataclass(frozen=True)
class AlertQueries:
    """Reads for the API, notifications and automatic remediation."""

    events: EventQueries
    admin: AlertService
    channels: ChannelService
    services: ServiceReads
    membership: Membership

    async def alerts(self, caller: Caller, service: ServiceId | None = None) -> AlertsReply:
        """Return the alerts that `caller` may see, including resolved ones."""
        return await self.evaluate(caller, await self.history(caller, service))

    async def history(self, caller: Caller, service: ServiceId | None = None) -> EventsReply:
        """Return the newest events of all nodes, and the older ones that alerts depend on."""
        query = EventsQuery(everywhere=True, limit=EVENTS_LIMIT_MAX, service=service, standing=True)
        return await self.events.page_of_all(caller, query)

    async def evaluate(self, caller: Caller, page: EventsReply) -> AlertsReply:
        """Return the alerts in a `history`, including resolved ones."""
        members = self.membership.members()
        names = {one.id: one.name for one in members if one.id is not None}
        present = frozenset(one.name for one in members)
        alert_admin, at_ms = self.admin, page.observation.at_ms
        ended = resolutions(alert_admin.marks)
        # In a thread: 1,000 events from hundreds of services would block the event loop for too long.
        found = await trio.to_thread.run_sync(
            lambda: evaluate(merge_events((*page.standing, *page.events)), at_ms, names, present, ended)
        )
        alerts = with_operator_actions(found, alert_admin.marks, alert_admin.silences(), at_ms)
        # Channels are cluster-wide, so they are hidden from project-limited callers.
        told = {} if caller.projects else self.channels.notified_channels()
        return AlertsReply(
            observation=page.observation,
            alerts=tuple(msgspec.structs.replace(one, told=told.get(one.id, ())) if told else one for one in alerts),
            looked_from_ms=page.events[0].at_ms if page.earlier and page.events else None,
            silent=page.silent,
        )

    async def remedies(self, caller: Caller, named: str) -> RemediesReply:
        """Return the safe actions for the alert with ID `named`, without taking any. Raises NotFoundError."""
        service = service_of(named)
        if service is not None:
            caller.check_project(split_service_id(service)[0])
        page = await self.history(caller)
        alert = next((one for one in (await self.evaluate(caller, page)).alerts if one.id == named), None)
        if alert is None:
            raise NotFoundError(f"alert {named[:80]!r} not found; list alerts with `orca alerts`")
        if alert.service is None:
            return RemediesReply(observation=page.observation, alert=named)
        reply = self.services.service(alert.service)
        kept = {one.revision for one in self.services.history(alert.service).revisions}
        completed = {
            one.revision
            for one in page.events
            if one.kind is EventKind.ROLLOUT_COMPLETED and one.service == alert.service and one.revision in kept
        }
        found = remedies_of(alert, reply.service, reply.spec, [one for one in completed if one is not None])
        return RemediesReply(observation=page.observation, alert=named, remedies=found)
