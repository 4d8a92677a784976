"""Decide when automatic remediation may act on an alert. No I/O.

It skips acknowledged, silenced and recent alerts, and acts at most once an hour per service and within the configured
hourly limit: a remedy that does not help is left to an operator. Past actions are read from the replicated audit log,
so the limits survive a leader change.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from node.alerts.diagnosis.impact.assessment import harm_of
from node.alerts.remedies import services_to_fix
from orca.config import AutoRemediateSection
from orca.model.access.api_tokens_and_audit import AuditView
from orca.model.alerts.remedies import Remedy
from orca.model.alerts.views import AlertState, AlertView
from orca.model.events import Severity
from orca.model.ids import display_name
from orca.model.units import WallMs

ACTOR: Final = REMEDIATION_ACTOR
HOUR_MS: Final = 3_600_000
_ACKNOWLEDGE_ACTION: Final = "acknowledge_alerts"
"""Earlier releases also acknowledged the alert, which does not count as an action."""


def candidates(
    alerts: Iterable[AlertView], audit_records: Sequence[AuditView], config: AutoRemediateSection, now_ms: WallMs
) -> tuple[AlertView, ...]:
    """Return the alerts eligible now, worst and oldest first. `audit_records` are the recent ones of `ACTOR`."""
    done = [one for one in audit_records if one.action != _ACKNOWLEDGE_ACTION and one.at_ms > now_ms - HOUR_MS]
    if len(done) >= config.per_hour:
        return ()
    touched = {one.subject for one in done}
    found = [
        one
        for one in alerts
        if one.state is AlertState.FIRING
        and one.service is not None
        and one.acknowledged is None
        and one.silence is None
        and now_ms - one.since_ms >= config.after_s * 1000
        and touched.isdisjoint(map(display_name, services_to_fix(one)))
    ]
    return tuple(sorted(found, key=_urgency))


def _urgency(alert: AlertView) -> tuple[float, bool, int, str]:
    return -harm_of(alert), alert.severity is not Severity.ERROR, alert.since_ms, alert.id


def allowed(remedies: Iterable[Remedy], config: AutoRemediateSection) -> Remedy | None:
    """Return the most promising remedy that the configuration enables, and that needs no operator."""
    return next((remedy for remedy in remedies if remedy.action in config.actions and not remedy.needs_operator), None)
