"""Build the incident report of a diagnosed alert. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from node.alerts.diagnosis.changed_fields import describe_field, fields_of
from node.alerts.diagnosis.evidence import log_evidence
from node.alerts.report.notable_lines import BEFORE_MS, message_key
from node.core.secrets.redaction import READ_CHARACTERS_MAX, Redact, quotable
from orca.model.alerts.incident_evidence import ChangeSupport, ReportItem, ReportSection
from orca.model.alerts.incident_report import IncidentReport
from orca.model.alerts.views import AlertView, Evidence, EvidenceKind
from orca.model.deploys.requests import RevisionView
from orca.model.ids import ServiceId, display_name
from orca.model.monitoring.views import LogRecord
from orca.model.units import WallMs

REVISIONS_MAX: Final = 3
FIELDS_MAX: Final = 10
LOG_LINES_MAX: Final = 6
"""For each service."""
CONTEXT_LINES: Final = 6
"""On each side of the most relevant line."""
_S = ReportSection
_SECTIONS: Final = {EvidenceKind.LOG: _S.LOGS, EvidenceKind.CHANGE: _S.CHANGES}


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
    entries = sorted(_entries(alert, read), key=lambda one: list(_S).index(one.section))
    unique = dict.fromkeys(replace(item, text=redact(item.text), line=redact(item.line)) for item in entries)
    return IncidentReport(
        alert=alert.id,
        at_ms=read.at_ms,
        since_ms=alert.since_ms,
        resolved_at_ms=alert.resolved_at_ms,
        finding=redact(alert.headline),
        causes=tuple(replace(one, cause=redact(one.cause), because=redact(one.because)) for one in alert.causes),
        evidence=tuple(replace(item, number=number) for number, item in enumerate(unique, 1)),
        failure=redact(alert.failure),
        gaps=tuple(map(redact, read.gaps)),
        is_fully_redacted=read.knows_all_secrets,
    )


def _entries(alert: AlertView, read: Readings) -> Iterator[ReportItem]:
    yield from (_item(_S.SYMPTOMS, fact) for fact in alert.facts)
    if alert.impact is not None:
        yield _item(_S.IMPACT, alert.impact.text)
    yield from (_item(_S.TIMELINE, step.text, step.at_ms) for step in alert.timeline)

    described: list[str] = []
    for service, revisions in read.revisions.items():
        for revision in _recent(revisions, alert):
            name = f"revision {revision.revision} of {display_name(service)} "
            described.append(name)
            for text, support in _differences(alert, service, revision, read.redact):
                yield replace(_item(_S.CHANGES, name + text, revision.created_at_ms), support=support)

    yield from (_evidence_item(one) for one in alert.evidence if not one.text.startswith(tuple(described)))
    if not alert.evidence:
        yield from (_item(_S.OBSERVATIONS, quote) for quote in alert.quotes)
    yield from _log_entries(alert, read)
    yield from (_item(_S.METRICS, text) for text in read.metrics)


def _item(section: ReportSection, text: str, at_ms: WallMs | None = None) -> ReportItem:
    return ReportItem(number=0, section=section, text=text, at_ms=at_ms)


def _evidence_item(evidence: Evidence) -> ReportItem:
    item = _item(_SECTIONS.get(evidence.kind, _S.OBSERVATIONS), evidence.text)
    return replace(item, logged_by=evidence.logged_by, line=evidence.line)


def _differences(
    alert: AlertView, service: ServiceId, revision: RevisionView, redact: Redact
) -> Iterator[tuple[str, ChangeSupport]]:
    """Yield the revision's changes, the most suspect first."""
    weighed = (change for change in alert.changes if (change.service, change.revision) == (service, revision.revision))
    supports = {change.key: change.support for change in weighed}
    fields = {field.key: field for field in fields_of(revision)}
    keys = [key for key in supports | fields if key in fields]
    for key in keys[:FIELDS_MAX]:
        yield describe_field(fields[key], redact), supports.get(key, ChangeSupport.UNRELATED)
    if len(keys) > FIELDS_MAX:
        yield f"changed {len(keys) - FIELDS_MAX} more fields", ChangeSupport.UNRELATED


def _log_entries(alert: AlertView, read: Readings) -> Iterator[ReportItem]:
    """Yield the notable lines that the diagnosis has not quoted, and the context of each service's best line."""
    quoted = [item.line for item in alert.evidence if item.line]
    shown = {message_key(read.redact(line)) for line in quoted}
    for service, lines in read.lines.items():
        for line in lines[:LOG_LINES_MAX]:
            key = message_key(line)
            if key not in shown:
                shown.add(key)
                yield _evidence_item(log_evidence(display_name(service), line))

    for service, records in read.logs.items():
        if service in alert.services:
            relevant = [*quoted, *alert.output[:1]]
        elif read.lines.get(service):
            relevant = [read.lines[service][0]]
        else:
            continue  # This dependency has logged nothing unusual.
        if context := _context(records, relevant):
            text = "\n".join(_safe(record.text, read.redact) for record in context)
            yield _item(
                _S.LOG_CONTEXT, f"log of {display_name(service)}.{context[0].slot + 1}:\n{text}", context[0].at_ms
            )


def _recent(revisions: Sequence[RevisionView], alert: AlertView) -> list[RevisionView]:
    """Return the changes closest to the start of the alert, oldest first."""
    until_ms = alert.resolved_at_ms or float("inf")
    during = [one for one in revisions if one.fields and alert.since_ms - BEFORE_MS <= one.created_at_ms <= until_ms]
    closest = sorted(during, key=lambda one: abs(one.created_at_ms - alert.since_ms))[:REVISIONS_MAX]
    return sorted(closest, key=lambda one: one.revision)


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
