"""Read the audit log from the replicated state."""

import trio

from consensus.state.cluster import AuditRecord
from node.core.proposer import Log
from orca.model.ids import LogIndex
from orca.model.token_audit_view import AuditView
from orca.model.units import WallMs

SCAN_BATCH = 1_000
"""Audit records scanned between checkpoints, which takes well under a millisecond."""


class AuditLog:
    """Pages of applied changes and rejected requests."""

    def __init__(self, log: Log) -> None:
        self._log = log

    async def page(
        self,
        *,
        limit: int,
        before: LogIndex | None = None,
        since_ms: WallMs | None = None,
        actor: str | None = None,
        subject: str | None = None,
    ) -> tuple[AuditView, ...]:
        """Return the newest `limit` changes and rejections below index `before`, oldest first.

        `actor` and `subject` filter by substring; `since_ms` is inclusive.
        """
        state = self._log.state
        tables = sorted([*state.audit.items(), *state.refusals.items()], reverse=True, key=lambda item: item[0])
        found: list[AuditView] = []
        for number, (index, record) in enumerate(tables, start=1):
            if number % SCAN_BATCH == 0:
                await trio.lowlevel.checkpoint()
            if (before is None or index < before) and _matches(record, since_ms, actor, subject):
                found.append(_audit_view(record))
                if len(found) == limit:
                    break
        return tuple(reversed(found))


def _matches(record: AuditRecord, since_ms: WallMs | None, actor: str | None, subject: str | None) -> bool:
    return (
        (since_ms is None or record.at_ms >= since_ms)
        and (actor is None or actor in record.actor)
        and (subject is None or subject in record.subject)
    )


def _audit_view(record: AuditRecord) -> AuditView:
    return AuditView(
        index=record.index,
        at_ms=record.at_ms,
        actor=record.actor,
        origin=record.origin,
        action=record.action,
        subject=record.subject,
        result=record.result,
        message=record.message,
        count=record.count,
    )
