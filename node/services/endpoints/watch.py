"""`GET /v1/watch`: stream services as they change."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
import trio

from node.api.caller import Caller
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import WatchQuery
from node.api.routing import Call, NoBody, route
from node.api.streaming_responses import KEEP_ALIVE, SSE, sse_message, sse_response, wait_or_keep_alive
from node.cluster.membership import Membership
from node.core.alerts.open_alerts import AlertSource, with_alerts
from node.core.state.observed_state_watch import WatchedObservedTable
from node.services.queries import ServiceQueries
from node.workloads.stale_status import seen_by, without_ages
from orca.http import StreamResponse
from orca.model.failover.views import FailoverView
from orca.model.ids import ServiceId
from orca.model.services.conditions import with_conditions
from orca.model.services.views import ServicesReply, ServiceView

PAUSE_S: Final = 0.1
"""Faster changes are coalesced, to at most about ten updates a second."""


@dataclass(frozen=True)
class WatchEndpoints:
    """The route that streams service changes."""

    queries: ServiceQueries
    observed: WatchedObservedTable
    membership: Membership
    alerts: AlertSource

    @route(
        "GET",
        "/v1/watch",
        Permission(VIEWER, Scope.LIST),
        summary="Stream services as they change",
        tag="services",
        reply=ServicesReply,
        reply_media=SSE,
    )
    async def watch_services(self, call: Call[WatchQuery, NoBody]) -> StreamResponse:
        """Services that do not exist are omitted from the stream."""
        return sse_response(partial(self._services, call.caller, call.query.service))

    async def _services(self, caller: Caller, only: tuple[ServiceId, ...]) -> AsyncGenerator[bytes]:
        told: tuple[tuple[ServiceView, ...], tuple[FailoverView, ...]] | None = None
        seen = self.observed.changes
        said_at = trio.current_time()
        while True:
            reply = seen_by(caller, self.membership.members(), await self.queries.services(only=only))
            alerts_seen = self.alerts.changed.count
            # Every deploy watches, so this must not start an evaluation of the alerts.
            reply = msgspec.structs.replace(
                reply, services=with_alerts(reply.services, self.alerts.latest(), caller.visible_projects)
            )
            shown = without_ages(reply.services), reply.failover
            if shown != told:
                told = shown
                yield sse_message("services", with_conditions(reply))
                said_at = trio.current_time()
            await trio.sleep(PAUSE_S)
            changed = await wait_or_keep_alive(partial(self._wait_change, seen, alerts_seen), said_at)
            if changed is None:
                yield KEEP_ALIVE
                said_at = trio.current_time()
            else:
                seen = changed

    async def _wait_change(self, seen: int, alerts_seen: int) -> int:
        """Wait until the observed state or the alerts change, and return the state's new count."""

        async def wait_for_alerts() -> None:
            await self.alerts.changed.wait(alerts_seen)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_for_alerts)
            seen = await self.observed.wait_change(seen)
            nursery.cancel_scope.cancel()
        return seen
