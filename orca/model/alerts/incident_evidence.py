"""The numbered evidence of an incident report, the sentences that cite it, and the changes before an alert."""

import msgspec

from orca.model.ids import ServiceId, SpecRevision
from orca.model.open_enum import OpenEnum
from orca.model.units import WallMs


class ChangeSupport(OpenEnum):
    """How strongly the evidence ties a change to a failure, strongest first. No model has a say in it."""

    CONFIRMED = "confirmed"
    LIKELY = "likely"
    POSSIBLE = "possible"
    UNRELATED = "unrelated"


class RecentChange(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A field that changed before an alert. `shared` is what its service has in common with the failing one.

    `reason` is the evidence against a change that `is_blamed`.
    """

    service: ServiceId
    revision: SpecRevision
    at_ms: WallMs
    key: str
    text: str
    support: ChangeSupport
    shared: str = ""
    reason: str = ""

    @property
    def is_blamed(self) -> bool:
        """Whether more than its time speaks against it."""
        return self.support in {ChangeSupport.CONFIRMED, ChangeSupport.LIKELY}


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
    """One piece of evidence. Numbers start at 1 and hold only within one report. `text` may quote program output.

    A log item has its `line` and the service that it was `logged_by`. A changed field has its `support`.
    """

    number: int
    section: ReportSection
    text: str
    at_ms: WallMs | None = None
    logged_by: str = ""
    line: str = ""
    support: ChangeSupport | None = None


class CitedSentence(msgspec.Struct, frozen=True, kw_only=True):
    """A sentence that a model wrote, with the evidence that it cites."""

    text: str
    evidence: tuple[ReportItem, ...]
