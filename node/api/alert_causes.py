"""`GET /v1/alerts/causes`: one alert with what its copies printed, and its possible causes in an order made of that."""

from typing import Any, Final, TypeVar

import msgspec
import trio

from node.alerts.evidence import READ_CHARACTERS_MAX
from node.alerts.output import LINES_MAX, Line, read_output
from node.alerts.ranking import ask_causes, by_model, by_words, why_not_asked
from node.alerts.rules import service_of
from node.api.alerts import alerts_of, history_of
from node.api.call import Call, NoBody, Route
from node.api.everywhere import open_logs
from node.api.params import AlertCausesQuery, LogsQuery
from orca.errors import ForbiddenError, NotAvailableError, NotFoundError
from orca.model.alert import AlertCausesReply, AlertView, CauseRanking, RankedBy
from orca.model.ids import split_service_id

Q = TypeVar("Q", bound=msgspec.Struct)
READ_S: Final = 3.0
"""For the output of all copies; what has come by then is looked at."""
TAIL: Final = 60
"""Lines of each copy: what it says last is why it ended."""
BEFORE_MS: Final = 10 * 60_000
"""Nothing that was printed longer before the alert has to do with it."""
AFTER_MS: Final = 30_000
_STREAM_OF_ORCA: Final = "orca"


async def show_causes(call: Call[AlertCausesQuery, NoBody]) -> AlertCausesReply:
    """`GET /v1/alerts/causes`."""
    name = call.query.alert
    service = service_of(name)
    if service is not None:
        call.caller.check_project(split_service_id(service)[0])
    elif call.caller.projects:
        raise ForbiddenError(f"{call.caller.actor} is limited to projects, and {name[:80]!r} is of none of them")
    found = await alerts_of(call, await history_of(call, service))
    alert = next((one for one in found.alerts if one.id == name), None)
    if alert is None:
        raise NotFoundError(f"there is no alert {name[:80]!r}; `orca alerts` lists those that there are")
    texts = await _output(call, alert)
    # In a thread: what strangers print may be long, and every line is searched for some hundred words.
    lines = await trio.to_thread.run_sync(read_output, texts)
    read = await _ranked(call, alert, lines) if call.query.model else by_words(alert, lines)
    if call.query.prose:
        read = msgspec.structs.replace(read, prose=await call.control.writer.write(read))
    return AlertCausesReply(observation=found.observation, alert=read, silent=found.silent)


async def _ranked(call: Call[Any, Any], alert: AlertView, lines: tuple[Line, ...]) -> AlertView:
    """The order that a model makes; that of words, and why, where it makes none."""
    by_hand = by_words(alert, lines)
    reason = why_not_asked(alert, lines)
    if not reason:
        try:
            return by_model(alert, lines, (await call.control.model.ask(ask_causes(lines))).scores)
        except NotAvailableError as error:
            reason = f"not ordered by a model: {error.message}"
    ranking = CauseRanking(by=RankedBy.RULES if by_hand.ranking is None else by_hand.ranking.by, note=reason)
    return msgspec.structs.replace(by_hand, ranking=ranking)


def _asking(call: Call[Any, Any], query: Q) -> Call[Q, NoBody]:
    """The same caller's call of another route."""
    return Call(call.control, call.request, call.caller, call.path, query, NoBody(), far=call.far, subject=call.subject)


async def _output(call: Call[Any, Any], alert: AlertView) -> list[str]:
    """The newest lines of the copies that it is about, without their secrets; none when they cannot be had."""
    if alert.service is None:
        return []
    query = LogsQuery(service=alert.service, tail=TAIL, since_ms=max(0, alert.since_ms - BEFORE_MS), redacted=True)
    until_ms = None if alert.resolved_at_ms is None else alert.last_ms + AFTER_MS
    texts: list[str] = []
    with trio.move_on_after(READ_S):
        try:
            async with open_logs(_asking(call, query)) as records:
                async for one in records:
                    if one.stream != _STREAM_OF_ORCA and (until_ms is None or one.at_ms <= until_ms):
                        texts.append(one.text[:READ_CHARACTERS_MAX])
                        del texts[: -2 * LINES_MAX]
        except NotFoundError:
            pass  # the service was removed, and its output with it
    return texts


CAUSES_ROUTE: Final = Route(
    method="GET",
    path="/v1/alerts/causes",
    handler=show_causes,
    summary="One alert with what its copies printed, and possible causes ordered by that",
    tag="alerts",
    reply=AlertCausesReply,
    query=AlertCausesQuery,
    errors=(NotFoundError, ForbiddenError),
)
