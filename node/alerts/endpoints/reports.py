"""The incident report of an alert, and a model's account of it."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

import msgspec
import trio

from node.alerts.alert_details import AlertDetails
from node.alerts.summaries.fact_check import SENTENCES_MAX
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import AlertReportQuery
from node.api.routing import Call, NoBody, route
from node.api.streaming_responses import KEEP_ALIVE_S, NDJSON, lines_response
from orca.errors import ForbiddenError, NotFoundError
from orca.http import StreamResponse
from orca.model.alert import AlertProse
from orca.model.incident_report import AccountUpdate, IncidentReport

UPDATES_MAX: Final = SENTENCES_MAX + 3
"""The report, the selected lines, each sentence, and the end."""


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
        summary="Stream an alert's incident report, then a model's account whenever it grows; skip empty lines",
        tag="alerts",
        reply=AccountUpdate,
        reply_media=NDJSON,
        errors=(NotFoundError, ForbiddenError),
    )
    async def stream_account(self, call: Call[AlertReportQuery, NoBody]) -> StreamResponse:
        # The account must not repeat a line that the model has already added to the headline.
        report = await self.details.report(call.caller, call.query.alert, uses_model=True)
        return lines_response(self._updates(report))

    @asynccontextmanager
    async def _updates(self, report: IncidentReport) -> AsyncGenerator[AsyncIterator[bytes], None]:
        accounts = self.details.accounts
        # The channel holds every update, so the model never waits for the client.
        send, receive = trio.open_memory_channel[AccountUpdate](UPDATES_MAX)

        async def write() -> None:
            with send:
                model = accounts.model
                send.send_nowait(AccountUpdate(report=report, account=AlertProse(model=model) if model else None))
                account = await accounts.write(report, lambda one: send.send_nowait(AccountUpdate(account=one)))
                send.send_nowait(AccountUpdate(account=account, is_complete=True))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            yield _Lines(receive)
            nursery.cancel_scope.cancel()


class _Lines(AsyncIterator[bytes]):
    """Updates as JSON lines, and empty lines that keep proxies from closing a silent stream."""

    def __init__(self, updates: trio.MemoryReceiveChannel[AccountUpdate]) -> None:
        self._updates = updates

    async def __anext__(self) -> bytes:
        with trio.move_on_after(KEEP_ALIVE_S):
            return msgspec.json.encode(await anext(self._updates)) + b"\n"
        return b"\n"
