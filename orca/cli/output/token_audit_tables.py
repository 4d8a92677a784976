"""Tables for API tokens and the audit log."""

from typing import TYPE_CHECKING

from orca.cli.output.response_tables import age, clock_text
from orca.cli.output.text_layout import Cell, Column, clean

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.access.api_tokens_and_audit import ApiTokensReply, AuditReply


def api_tokens(reply: ApiTokensReply, console: Console) -> None:
    """Print the API token table."""
    now_ms = reply.observation.at_ms
    columns = (
        Column("NAME", shrinks_to=8),
        Column("ID"),
        Column("ROLE"),
        Column("PROJECTS", shrinks_to=8),
        Column("CREATED", is_number=True),
        Column("BY", shrinks_to=8),
        Column("EXPIRES", is_number=True),
    )
    rows: list[list[Cell | str]] = [
        [
            "(sign-in)" if one.user else clean(one.name),
            one.id,
            one.role.value,
            ", ".join(one.projects) or "all",
            age(one.created_at_ms, now_ms) + " ago",
            clean(one.created_by),
            Cell("expired", "yellow") if one.is_expired else _expiry_text(one.expires_at_ms, now_ms),
        ]
        for one in reply.tokens
    ]
    if rows:
        console.table(columns, rows)
    else:
        console.line("no API tokens; create one with `orca token create --api NAME`")


def _expiry_text(expires_at_ms: int | None, now_ms: int) -> str:
    return "never" if expires_at_ms is None else f"in {age(now_ms, expires_at_ms)}"


def audit(reply: AuditReply, console: Console) -> None:
    """Print audit records, oldest first, with the reason for each failure."""
    columns = (
        Column("TIME"),
        Column("ACTOR", shrinks_to=8),
        Column("FROM", shrinks_to=8),
        Column("ACTION", shrinks_to=8),
        Column("SUBJECT", shrinks_to=8),
        Column("RESULT", shrinks_to=8),
    )
    rows: list[list[Cell | str]] = [
        [
            clock_text(one.at_ms),
            clean(one.actor) or "anonymous",
            clean(one.origin) or "-",
            clean(one.action) + (f" x{one.count}" if one.count > 1 else ""),
            clean(one.subject_name or one.subject) or "-",
            "ok" if one.result == "ok" else Cell(clean(f"{one.result}: {one.message}".removesuffix(": ")), "yellow"),
        ]
        for one in sorted(reply.records, key=lambda record: record.at_ms)  # merged denials are recorded late
    ]
    if rows:
        console.table(columns, rows)
    else:
        console.line("no matching audit records")
