"""Evaluate alerts on demand from the events of all nodes."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

import msgspec
import trio

from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from consensus.state.queries.services.releases import is_safe_rollback
from node.alerts.acknowledgements import resolutions, with_operator_actions
from node.alerts.diagnosis.driver import Diagnoser, Situation
from node.alerts.diagnosis.history import with_kept_diagnosis
from node.alerts.notifications.channel_management import ChannelService
from node.alerts.operator_actions import AlertService
from node.alerts.remedies import remedies_of, services_to_fix, why_no_remedy
from node.alerts.rule_engine import evaluate, service_of
from node.alerts.service_interfaces import ServiceReads
from node.alerts.summaries.alert_facts import overview_of
from node.alerts.summaries.summarizer import Summarizer, note_of
from node.api.caller import Caller
from node.api.query_param_types import EVENTS_LIMIT_MAX, EventsQuery
from node.cluster.membership import Membership
from node.core.tasks.callback_hooks import Hook
from node.monitoring.event_merge import merge_events
from node.monitoring.event_queries import EventQueries
from orca.errors import NotFoundError, OrcaError
from orca.model.alerts.remedies import RemediesReply, Remedy
from orca.model.alerts.views import AlertsReply, AlertState, AlertView, Overview
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import NodeId, ServiceId, SpecRevision, split_service_id
from orca.model.monitoring.views import EventsReply
from orca.model.spec.service import ServiceSpec

KEPT_READ_S: Final = 2.0
EARLIER_PAGES_MAX: Final = 4
SUMMARIES_MAX: Final = 10


@dataclass(frozen=True)
class AlertQueries:
    """Reads for the API, notifications and automatic remediation."""

    events: EventQueries
    admin: AlertService
    channels: ChannelService
    services: ServiceReads
    membership: Membership
    diagnoser: Diagnoser
    summarizer: Summarizer
    evaluated: Hook[[tuple[AlertView, ...]]] = field(default_factory=Hook)
    """Called with the alerts of all projects after each evaluation."""

    async def alerts(self, caller: Caller, service: ServiceId | None = None) -> AlertsReply:
        """Return the alerts that `caller` may see, including resolved ones; with `service`, those that concern it."""
        found = await self.evaluate(caller, await self.history(caller, service))
        if service is None:
            return found
        kept = tuple(one for one in found.alerts if service in one.services)
        return msgspec.structs.replace(found, alerts=kept)

    async def history(self, caller: Caller, service: ServiceId | None = None) -> EventsReply:
        """Return the newest events of all nodes, and the older ones that alerts depend on.

        With `service`, its own newest events are included too, however busy the others are.
        """
        pages: dict[ServiceId | None, EventsReply] = {}

        async def read(of: ServiceId | None) -> None:
            query = EventsQuery(everywhere=True, limit=EVENTS_LIMIT_MAX, service=of, standing=True)
            pages[of] = await self.events.page_of_all(caller, query)

        async with trio.open_nursery() as nursery:
            if service is not None:
                nursery.start_soon(read, service)
            await read(None)
        if service is None:
            return pages[None]
        others = (*pages[None].standing, *pages[None].events)
        return msgspec.structs.replace(pages[service], standing=(*pages[service].standing, *others))

    async def extend_history(self, caller: Caller, page: EventsReply, since_ms: int) -> EventsReply:
        """Add earlier events to a `history` until it reaches back to `since_ms`, as far as a few more pages do."""
        for _ in range(EARLIER_PAGES_MAX):
            if not page.earlier or (page.events and page.events[0].at_ms <= since_ms):
                break
            query = EventsQuery(everywhere=True, limit=EVENTS_LIMIT_MAX, earlier=page.earlier)
            older = await self.events.page_of_all(caller, query)
            page = msgspec.structs.replace(page, events=(*older.events, *page.events), earlier=older.earlier)
        return page

    async def evaluate(self, caller: Caller, page: EventsReply, *, has_output: bool = False) -> AlertsReply:
        """Return the alerts in a `history`, including resolved ones. Firing ones are diagnosed."""
        members = self.membership.members()
        names = {one.id: one.name for one in members if one.id is not None}
        present = frozenset(one.name for one in members)
        alert_admin, at_ms = self.admin, page.observation.at_ms
        ended = resolutions(alert_admin.marks)

        def run_rules() -> tuple[tuple[NodeEvent, ...], tuple[AlertView, ...]]:
            events = merge_events((*page.standing, *page.events))
            return events, evaluate(events, at_ms, names, present, ended)

        # In a thread: 1,000 events from hundreds of services would block the event loop for too long.
        events, found = await trio.to_thread.run_sync(run_rules)
        annotated = with_operator_actions(found, alert_admin.marks, alert_admin.silences(), at_ms)
        situation = Situation(annotated, events, at_ms, caller.visible_projects)
        alerts = await self.diagnoser.diagnose(situation, has_output=has_output)
        if not (caller.projects or caller.is_relayed):
            self.evaluated(alerts)
        # Channels are cluster-wide, so they are hidden from project-limited callers.
        told = {} if caller.projects else self.channels.notified_channels()
        return AlertsReply(
            observation=page.observation,
            alerts=tuple(msgspec.structs.replace(one, told=told.get(one.id, ())) if told else one for one in alerts),
            looked_from_ms=page.events[0].at_ms if page.earlier and page.events else None,
            silent=page.silent,
        )

    async def with_summaries(self, caller: Caller, alerts: Sequence[AlertView]) -> tuple[AlertView, ...]:
        """Add the model's summaries. Those that no node has written yet are queued, and marked as pending."""
        notes = [note_of(alert) for alert in alerts[:SUMMARIES_MAX] if alert.summary and alert.prose is None]
        if any(map(self.summarizer.is_missing, notes)):
            self.summarizer.adopt(await self._kept_by_peers(caller))
        for note in reversed(notes):  # the last request is served first
            self.summarizer.request(note)
        return tuple(map(self.summarizer.with_summary, alerts))

    def overview(self, alerts: Sequence[AlertView]) -> Overview:
        """Summarize those of `alerts` that fire. This never waits for the model."""
        return self.summarizer.worded(overview_of([alert for alert in alerts if alert.state is AlertState.FIRING]))

    def kept_here(self, caller: Caller) -> tuple[AlertView, ...]:
        """Return the diagnoses that this node has kept, with the summaries that it has."""
        return tuple(map(self.summarizer.with_summary, self.diagnoser.history.visible_to(caller.visible_projects)))

    async def with_kept_diagnoses(self, caller: Caller, alerts: Sequence[AlertView]) -> tuple[AlertView, ...]:
        """Give the resolved `alerts` the diagnoses that any node made while they fired."""
        if not any(alert.state is AlertState.RESOLVED for alert in alerts):
            return tuple(alerts)
        kept = (*self.kept_here(caller), *await self._kept_by_peers(caller))
        return tuple(with_kept_diagnosis(alert, kept) for alert in alerts)

    async def _kept_by_peers(self, caller: Caller) -> list[AlertView]:
        kept: list[AlertView] = []
        peers = self.events.peers

        async def read(node: NodeId) -> None:
            with suppress(OrcaError):  # it is down
                async with peers.client(node, caller) as client:
                    kept.extend((await client.alerts(is_kept=True)).alerts)

        with trio.move_on_after(KEPT_READ_S):
            async with trio.open_nursery() as nursery:
                for node in peers.others_for(caller):
                    nursery.start_soon(read, node)
        return kept

    async def remedies(self, caller: Caller, named: str) -> RemediesReply:
        """Return the safe actions for the alert with ID `named`, without taking any. Raises NotFoundError."""
        service = service_of(named)
        if service is not None:
            caller.check_project(split_service_id(service)[0])
        page = await self.history(caller)
        alert = find_alert((await self.evaluate(caller, page)).alerts, named)

        found: tuple[Remedy, ...] = ()
        for target in services_to_fix(alert):
            if self.diagnoser.is_being_updated(target):
                continue
            with suppress(NotFoundError):  # the cause may be that it was removed
                reply = self.services.service(target)
                completed = self._rollback_targets(caller, reply.spec, page.events)
                found += remedies_of(alert, reply.service, reply.spec, completed)
        advised = tuple(remedy for remedy in found if not remedy.is_guess)
        return RemediesReply(
            observation=page.observation,
            alert=named,
            remedies=advised,
            reason="" if advised else why_no_remedy(alert),
            to_try=tuple(remedy for remedy in found if remedy.is_guess),
        )

    def _rollback_targets(self, caller: Caller, spec: ServiceSpec, events: Sequence[NodeEvent]) -> list[SpecRevision]:
        """Return the retained revisions that were fully rolled out, and to which the service can safely return."""
        revisions = self.services.history(spec.id).revisions
        own = (event for event in events if event.service == spec.id)
        completed = {event.revision for event in own if event.kind is EventKind.ROLLOUT_COMPLETED}
        # The last good rollout may be older than the cluster's newest events. Only an operator goes back that far.
        if caller.actor != REMEDIATION_ACTOR:
            completed.update(view.revision for view in revisions if view.was_rolled_out)
        kept = [view.revision for view in revisions if view.revision in completed]
        return [
            revision for revision in kept if is_safe_rollback(spec, self.services.spec_at(spec.id, revision) or spec)
        ]


def find_alert(alerts: Sequence[AlertView], name: str) -> AlertView:
    """Return the alert with this ID, or the one that it was merged into. Raises NotFoundError."""
    found = next((one for one in alerts if name in (one.id, *one.stands_for)), None)
    if found is None:
        raise NotFoundError(f"alert {name[:80]!r} not found; list alerts with `orca alerts`")
    return found
