"""Diagnose one alert: read its replicas' logs, rank the possible causes, and summarize."""

from dataclasses import dataclass
from typing import Final

import msgspec
import trio

from node.alerts.cause_ranking import model_choices, model_skip_reason, rank_by_keywords, rank_by_model
from node.alerts.local_model.driver import LocalModel
from node.alerts.log_analysis import LINES_MAX, Line, informative_lines
from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.rule_engine import service_of
from node.alerts.summaries.driver import Summarizer
from node.api.caller import Caller
from node.api.query_param_types import AlertCausesQuery, LogsQuery
from node.core.redaction import READ_CHARACTERS_MAX
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import (
    ForbiddenError,
    NotAvailableError,
    NotFoundError,
)
from orca.model.alert import AlertCausesReply, AlertView, CauseRanking, RankedBy
from orca.model.ids import split_service_id

READ_S: Final = 3.0
"""Timeout for reading the logs of all replicas; a partial result is used."""
TAIL: Final = 60
"""Lines read per replica. The last lines usually explain an exit."""
BEFORE_MS: Final = 10 * 60_000
"""Output older than this before the alert is considered unrelated."""
AFTER_MS: Final = 30_000
_STREAM_OF_ORCA: Final = "orca"


@dataclass(frozen=True)
class Diagnosis:
    """Reads for the API and for follow-up notifications."""

    queries: AlertQueries
    replicas: ClusterReplicas
    model: LocalModel
    writer: Summarizer

    async def causes(self, caller: Caller, query: AlertCausesQuery) -> AlertCausesReply:
        """Return the alert with evidence and ranked causes. Raises NotFoundError and ForbiddenError."""
        name = query.alert
        service = service_of(name)
        if service is not None:
            caller.check_project(split_service_id(service)[0])
        elif caller.projects:
            raise ForbiddenError(f"{caller.actor} is limited to projects, and alert {name[:80]!r} belongs to none")
        found = await self.queries.alerts(caller, service)
        alert = next((one for one in found.alerts if one.id == name), None)
        if alert is None:
            raise NotFoundError(f"alert {name[:80]!r} not found; list alerts with `orca alerts`")
        texts = await self._output(caller, alert)
        # In a thread: lines may be long, and each is searched for several hundred phrases.
        lines = await trio.to_thread.run_sync(informative_lines, texts)
        read = await self._ranked(alert, lines) if query.model else rank_by_keywords(alert, lines)
        if query.prose:
            read = msgspec.structs.replace(read, prose=await self.writer.write(read))
        return AlertCausesReply(observation=found.observation, alert=read, silent=found.silent)

    async def _ranked(self, alert: AlertView, lines: tuple[Line, ...]) -> AlertView:
        """Rank the causes with the model, or fall back to keywords and note why."""
        by_hand = rank_by_keywords(alert, lines)
        reason = model_skip_reason(alert, lines)
        if not reason:
            try:
                return rank_by_model(alert, lines, (await self.model.ask(model_choices(lines))).scores)
            except NotAvailableError as error:
                reason = f"not ranked by the model: {error.message}"
        ranking = CauseRanking(by=RankedBy.RULES if by_hand.ranking is None else by_hand.ranking.by, note=reason)
        return msgspec.structs.replace(by_hand, ranking=ranking)

    async def _output(self, caller: Caller, alert: AlertView) -> list[str]:
        """Return the newest log lines of the alert's replicas with secrets redacted, or none if unavailable."""
        if alert.service is None:
            return []
        query = LogsQuery(service=alert.service, tail=TAIL, since_ms=max(0, alert.since_ms - BEFORE_MS), redacted=True)
        until_ms = None if alert.resolved_at_ms is None else alert.last_ms + AFTER_MS
        texts: list[str] = []
        with trio.move_on_after(READ_S):
            try:
                async with self.replicas.logs(caller, query) as records:
                    async for one in records:
                        if one.stream != _STREAM_OF_ORCA and (until_ms is None or one.at_ms <= until_ms):
                            texts.append(one.text[:READ_CHARACTERS_MAX])
                            del texts[: -2 * LINES_MAX]
            except NotFoundError:
                pass  # the service and its logs were removed
        return texts
