"""The numbered evidence of an incident report, and the sentences that cite it."""

import msgspec

from orca.model.open_enum import OpenEnum
from orca.model.units import WallMs


class ReportSection(OpenEnum):
    """The sections of an incident report, in order."""

    SYMPTOMS = "symptoms"
    IMPACT = "impact"
    TIMELINE = "timeline"
    CHANGES = "changes"
    OBSERVATIONS = "observations"
    LOGS = "logs"
    """The most relevant lines of the failing services and their dependencies, best first for each service."""
    LOG_CONTEXT = "log-context"
    """Consecutive lines of one replica. Only these items have line breaks."""
    METRICS = "metrics"


class ReportItem(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One piece of evidence. Numbers start at 1 and hold only within one report. `text` may quote program output."""

    number: int
    section: ReportSection
    text: str
    at_ms: WallMs | None = None


class CitedSentence(msgspec.Struct, frozen=True, kw_only=True):
    """A sentence that a model wrote, with the evidence that it cites."""

    text: str
    evidence: tuple[ReportItem, ...]
