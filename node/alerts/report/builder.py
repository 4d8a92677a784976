"""Build the incident report of a diagnosed alert. No I/O."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from node.alerts.log_message import LOGGED
from node.alerts.report.notable_lines import BEFORE_MS, message_key
from node.core.redaction import READ_CHARACTERS_MAX, Redact, quotable
from orca.model.alert import AlertView, EvidenceKind
from orca.model.core_api_view import FieldChange, LogRecord, RevisionView
from orca.model.ids import ServiceId, display_name
from orca.model.incident_evidence import ReportItem, ReportSection
from orca.model.incident_report import IncidentReport
from orca.model.units import WallMs

REVISIONS_MAX: Final = 3
FIELDS_MAX: Final = 10
LOG_LINES_MAX: Final = 6
"""For each service."""
CONTEXT_LINES: Final = 6
"""On each side of the most relevant line."""
_SENSITIVE: Final = re.compile("pass|pwd|secret|token|key|credential", re.IGNORECASE)
_DIGEST: Final = re.compile(r'"(?:sha256|content):[0-9a-f]{64}"')
_S = ReportSection
_SECTIONS: Final = {EvidenceKind.LOG: _S.LOGS, EvidenceKind.CHANGE: _S.CHANGES}
_Entry = tuple[ReportSection, str, WallMs | None]


class Readings(msgspec.Struct, frozen=True, kw_only=True):
    """What was read in addition to the alert. `redact` removes known secrets: all of them, if `knows_all_secrets`."""

    at_ms: WallMs
    redact: Redact = str
    knows_all_secrets: bool = True
    revisions: Mapping[ServiceId, Sequence[RevisionView]] = {}
    logs: Mapping[ServiceId, Sequence[LogRecord]] = {}
    lines: Mapping[ServiceId, Sequence[str]] = {}
    """The notable lines of each service, best first."""
    metrics: tuple[str, ...] = ()
    gaps: tuple[str, ...] = ()


def build_report(alert: AlertView, read: Readings) -> IncidentReport:
    """Return the report, without known secrets or anything else that looks like one."""
    redact = read.redact
    entries = sorted(_entries(alert, read), key=lambda one: list(_S).index(one[0]))
    unique = dict.fromkeys((section, redact(text), at_ms) for section, text, at_ms in entries)
    return IncidentReport(
        alert=alert.id,
        at_ms=read.at_ms,
        since_ms=alert.since_ms,
        resolved_at_ms=alert.resolved_at_ms,
        finding=redact(alert.headline),
        causes=tuple(replace(one, cause=redact(one.cause), because=redact(one.because)) for one in alert.causes),
        evidence=tuple(
            ReportItem(number=number, section=section, text=text, at_ms=at_ms)
            for number, (section, text, at_ms) in enumerate(unique, 1)
        ),
        gaps=tuple(map(redact, read.gaps)),
        is_fully_redacted=read.knows_all_secrets,
    )


def _entries(alert: AlertView, read: Readings) -> Iterator[_Entry]:
    yield from ((_S.SYMPTOMS, fact, None) for fact in alert.facts)
    if alert.impact is not None:
        yield _S.IMPACT, alert.impact.text, None
    yield from ((_S.TIMELINE, step.text, step.at_ms) for step in alert.timeline)
    described: list[str] = []
    for service, revisions in read.revisions.items():
        for revision in _recent(revisions, alert):
            name = f"revision {revision.revision} of {display_name(service)}"
            described.append(f"{name} ")
            for text in _differences(revision.fields, read.redact):
                yield _S.CHANGES, f"{name} {text}", revision.created_at_ms
    for one in alert.evidence:
        if not one.text.startswith(tuple(described)):
            yield _SECTIONS.get(one.kind, _S.OBSERVATIONS), one.text, None
    if not alert.evidence:
        yield from ((_S.OBSERVATIONS, quote, None) for quote in alert.quotes)
    yield from _log_entries(alert, read)
    yield from ((_S.METRICS, text, None) for text in read.metrics)


def _log_entries(alert: AlertView, read: Readings) -> Iterator[_Entry]:
    """Yield the notable lines that the diagnosis has not quoted, and the context of each service's best line."""
    quoted = [item.text.partition(LOGGED)[2] for item in alert.evidence if item.kind is EvidenceKind.LOG]
    shown = {message_key(read.redact(line)) for line in quoted}
    for service, lines in read.lines.items():
        for line in lines[:LOG_LINES_MAX]:
            key = message_key(line)
            if key not in shown:
                shown.add(key)
                yield _S.LOGS, f"{display_name(service)}{LOGGED}{line}", None

    for service, records in read.logs.items():
        if service in alert.services:
            relevant = [*quoted, *alert.output[:1]]
        elif read.lines.get(service):
            relevant = [read.lines[service][0]]
        else:
            continue  # This dependency has logged nothing unusual.
        if context := _context(records, relevant):
            text = "\n".join(_safe(record.text, read.redact) for record in context)
            yield _S.LOG_CONTEXT, f"log of {display_name(service)}.{context[0].slot + 1}:\n{text}", context[0].at_ms


def _recent(revisions: Sequence[RevisionView], alert: AlertView) -> list[RevisionView]:
    """Return the changes closest to the start of the alert, oldest first."""
    until_ms = alert.resolved_at_ms or float("inf")
    during = [one for one in revisions if one.fields and alert.since_ms - BEFORE_MS <= one.created_at_ms <= until_ms]
    closest = sorted(during, key=lambda one: abs(one.created_at_ms - alert.since_ms))[:REVISIONS_MAX]
    return sorted(closest, key=lambda one: one.revision)


def _differences(fields: Sequence[FieldChange], redact: Redact) -> Iterator[str]:
    if any(change.key == "source.image" for change in fields):
        # Another image always has another digest.
        fields = [change for change in fields if change.key != "source.digest"]

    for change in fields[:FIELDS_MAX]:
        key, before, after = (_safe(one, redact) for one in (change.key, change.before, change.after))
        if _SENSITIVE.search(f"{change.key} {change.before} {change.after}"):
            yield f"{'changed' if before and after else 'set' if after else 'removed'} {key} (value not shown)"
        elif _DIGEST.fullmatch(before) and _DIGEST.fullmatch(after):
            yield f"changed {key}"
        elif before and after:
            yield f"changed {key} from {before} to {after}"
        else:
            yield f"set {key} to {after}" if after else f"removed {key}, which was {before}"
    if len(fields) > FIELDS_MAX:
        yield f"changed {len(fields) - FIELDS_MAX} more fields"


def _context(records: Sequence[LogRecord], relevant: Sequence[str]) -> list[LogRecord]:
    """Return one replica's lines around the last occurrence of a `relevant` line, or else its last lines."""
    if not records:
        return []
    centre = next((one for one in reversed(records) if quotable(one.text) in relevant), records[-1])
    own = [one for one in records if one.allocation == centre.allocation]
    at = next(index for index, one in enumerate(own) if one is centre)
    return own[max(0, at - CONTEXT_LINES) : at + CONTEXT_LINES + 1]


def _safe(text: str, redact: Redact) -> str:
    """Remove the secrets first, because `quotable` could alter a part of one and leave the rest."""
    return quotable(redact(text[: 2 * READ_CHARACTERS_MAX]))
