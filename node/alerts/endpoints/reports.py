"""The incident report of an alert, and a model's summary of it."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import msgspec
import trio

from node.alerts.alert_details import AlertDetails
from node.api.caller import Caller
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import AlertReportQuery
from node.api.routing import Call, NoBody, route
from node.api.streaming_responses import KEEP_ALIVE_S, NDJSON, lines_response
from orca.errors import ForbiddenError, NotFoundError, OrcaError
from orca.http import StreamResponse
from orca.model.alerts.incident_report import AccountUpdate, IncidentReport
from orca.model.alerts.views import AlertProse


@dataclass(frozen=True)
class ReportEndpoints:
    """Routes that describe one incident."""

    details: AlertDetails

    @route(
        "GET",
        "/v1/alerts/report",
        Permission(VIEWER, Scope.SPECS),
        summary="Get an alert's redacted incident report, with numbered evidence",
        tag="alerts",
        errors=(NotFoundError, ForbiddenError),
    )
    async def show_report(self, call: Call[AlertReportQuery, NoBody]) -> IncidentReport:
        return await self.details.report(call.caller, call.query.alert)

    @route(
        "GET",
        "/v1/alerts/account",
        Permission(VIEWER, Scope.SPECS),
        summary="Stream an alert's incident report, then a model's summary once it is written; skip empty lines",
        tag="alerts",
        reply=AccountUpdate,
        reply_media=NDJSON,
        errors=(NotFoundError, ForbiddenError),
    )
    async def stream_account(self, call: Call[AlertReportQuery, NoBody]) -> StreamResponse:
        report = await self.details.report(call.caller, call.query.alert)
        return lines_response(self._updates(call.caller, report))

    @asynccontextmanager
    async def _updates(self, caller: Caller, report: IncidentReport) -> AsyncGenerator[AsyncIterator[bytes]]:
        send, receive = trio.open_memory_channel[AccountUpdate](2)

        async def write() -> None:
            with send:
                model = self.details.queries.summarizer.model
                send.send_nowait(AccountUpdate(report=report, account=AlertProse(model=model) if model else None))
                prose = await self._summary(caller, report.alert, model) if model else None
                send.send_nowait(AccountUpdate(account=prose, is_complete=True))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            yield _Lines(receive)
            nursery.cancel_scope.cancel()

    async def _summary(self, caller: Caller, alert: str, model: str) -> AlertProse:
        """The response has begun, so a failure can only be a note in it."""
        try:
            prose = await self.details.summary(caller, alert)
        except OrcaError as error:
            return AlertProse(model=model, note=error.message)
        return prose or AlertProse(model=model, note="the model is busy with other alerts")


class _Lines(AsyncIterator[bytes]):
    """Updates as JSON lines, and empty lines that keep proxies from closing a silent stream."""

    def __init__(self, updates: trio.MemoryReceiveChannel[AccountUpdate]) -> None:
        self._updates = updates

    async def __anext__(self) -> bytes:
        with trio.move_on_after(KEEP_ALIVE_S):
            return msgspec.json.encode(await anext(self._updates)) + b"\n"
        return b"\n"
