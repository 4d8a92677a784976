"""Select the facts for the summary of firing alerts. No I/O.

They have no times and no shares. Those change at every reading, and each change would need a new summary.
"""

from collections.abc import Sequence
from typing import Final

from node.alerts.diagnosis.headline import opening_of
from node.alerts.templates import listed
from orca.model.alerts.incident_evidence import ChangeSupport
from orca.model.alerts.views import AlertView, Overview
from orca.model.ids import display_name

ALERTS_MAX: Final = 6
NAMES_MAX: Final = 20


def overview_of(firing: Sequence[AlertView]) -> Overview:
    """Return all that is wrong now. The alerts must be in the order of their impact."""
    facts = [alert_fact(alert) for alert in firing[:ALERTS_MAX]]
    if rest := [alert.subject for alert in firing[ALERTS_MAX:]]:
        facts.append(f"More alerts are open for {listed(list(dict.fromkeys(rest)), NAMES_MAX)}.")

    count = "1 alert is firing" if len(firing) == 1 else f"{len(firing) or 'No'} alerts are firing"
    failing = sum(alert.impact is not None and bool(alert.impact.failed_share) for alert in firing)
    headline = f"{count} now, {failing} with failing requests." if failing else f"{count} now."
    return Overview(headline=headline, facts=tuple(facts))


def alert_fact(alert: AlertView) -> str:
    """Return the state of one alert, and the change before it if there is one."""
    state = opening_of(alert)
    impact = alert.impact
    if alert.is_recovering:
        state.append("That is over.")
    elif impact is not None and impact.failed_share:
        is_total = impact.failed_share == 1 and set(alert.affected) <= {alert.service}  # the share is one service's
        state.append("All requests fail." if is_total else "Some requests fail.")
    elif impact is not None and impact.serving_revision is not None:
        state.append("The old revision still serves.")
    elif impact is not None and impact.is_running_again:
        state.append("It is running again.")

    if alert.acknowledged is not None:
        state.append(f"{alert.acknowledged.by} has acknowledged it.")
    elif alert.silence is not None:
        state.append(f"{alert.silence.by} has silenced it.")

    if alert.changes and (change := alert.changes[0]).support is not ChangeSupport.UNRELATED:
        state.append(f"Revision {change.revision} of {display_name(change.service)} was deployed shortly before.")
    return " ".join(state)
