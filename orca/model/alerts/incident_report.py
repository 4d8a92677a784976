"""API bodies for incident reports and the summaries that models write from them."""

import msgspec

from orca.model.alerts.incident_evidence import ReportItem
from orca.model.alerts.views import AlertProse, PossibleCause
from orca.model.units import WallMs


class IncidentReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The rules' `finding` about an alert and its numbered evidence, as of `at_ms`.

    `gaps` say what could not be read. Log lines never contain their replica's secrets; `is_fully_redacted` means that
    the node could also remove every other secret of the projects. `markdown` is the same report as a document.
    `failure` is as in `AlertView`.
    """

    alert: str
    at_ms: WallMs
    since_ms: WallMs
    finding: str
    evidence: tuple[ReportItem, ...]
    is_fully_redacted: bool
    resolved_at_ms: WallMs | None = None
    causes: tuple[PossibleCause, ...] = ()
    gaps: tuple[str, ...] = ()
    markdown: str = ""
    failure: str = ""


class AccountUpdate(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line of `GET /v1/alerts/account`: the model's summary so far, which is null without a model.

    Only the first line has the `report`, and only the last `is_complete`.
    """

    report: IncidentReport | None = None
    account: AlertProse | None = None
    is_complete: bool = False
