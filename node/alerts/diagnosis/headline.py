"""Word the finding of an alert. No I/O.

A headline states only what Orca observed: what fails and for whom, what it logs, and what changed before. It says
"because" only of a cause that `is_observed`, and advises a rollback only of a change that `is_blamed`.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from node.alerts.diagnosis.host_incidents import is_quorum_loss
from node.alerts.diagnosis.incident_grouping import causes_for
from node.alerts.diagnosis.result import Diagnosis
from node.alerts.diagnosis.sightings import quoted
from node.alerts.templates import listed
from node.monitoring.alert_rules import SPECS
from node.monitoring.alert_rules.spec import SubjectKind
from orca.model.alerts.remedies import RemedyAction
from orca.model.alerts.views import AlertRule, AlertView, CauseKind, PossibleCause
from orca.model.ids import ServiceId, display_name

_ADVICE: Final = {
    CauseKind.CPU_LIMIT: "Raise the CPU limit or add replicas",
    CauseKind.DEPENDENCY_DOWN: "Bring it back",
    CauseKind.DEPENDENCY_UNREACHABLE: "Correct the address that it connects to",
    CauseKind.EXITS_NORMALLY: "Keep the program in the foreground, or run it as a job",
    CauseKind.HEALTH_CHECK: "Correct the health check",
    CauseKind.LOOPBACK_LISTENER: "Make it listen on 0.0.0.0",
    CauseKind.OUT_OF_MEMORY: "Raise the memory limit or use less memory",
    CauseKind.PROCESS_LIMIT: "Raise the process limit or start fewer processes",
    CauseKind.WRONG_PORT: "Make the two ports match",
}
"""For the causes that Orca can observe."""
_HOST_ADVICE: Final = {
    CauseKind.DISK_FULL: "Free up space on {} or enlarge its disk",
    CauseKind.ENGINE_DOWN: "Start or restart Docker on {}",
    CauseKind.NETWORK_BLOCKED: "Check the firewall and the MTU of {} and its peers",
    CauseKind.NODE_DOWN: "Bring {} back",
    CauseKind.OUT_OF_MEMORY: "Free up memory on {} or move services away",
}
_QUORUM_ADVICE: Final = (
    "Bring the voters back, which loses nothing. Only if they are gone for good, run `orca quorum recover` on a "
    "survivor, which loses the changes that it has not received; see `orca quorum`."
)
_RECOVERING: Final = "That is over, and the alert resolves once the errors have stopped."


class Headline(NamedTuple):
    """Whole sentences. Some of the `statements` quote untrusted text."""

    statements: Sequence[str]
    next_step: str

    @property
    def text(self) -> str:
        """The headline as one paragraph."""
        return " ".join((*self.statements, self.next_step))


def alert_headline(alert: AlertView, diagnosis: Diagnosis | None) -> Headline:
    """Return the headline of an alert whose causes and impact are known."""
    statements = opening_of(alert)
    if alert.impact is not None:
        statements.append(alert.impact.text)

    if diagnosis is not None:
        statements += (*diagnosis.sightings, *diagnosis.earlier_changes)
    elif alert.quotes and SPECS[alert.rule].subject is not SubjectKind.MEMBER:
        statements.append(f"Orca recorded {quoted(alert.quotes[0])}.")

    if is_quorum_loss(alert):
        return Headline(statements, _QUORUM_ADVICE)
    return Headline(statements, _next_step(alert.causes, diagnosis, alert.root_node))


def service_headline(service: ServiceId, diagnosis: Diagnosis) -> Headline:
    """Return the headline of a service that has no alert yet. Its diagnosis must have a cause."""
    causes = causes_for(service, diagnosis)
    opening = _with_cause(f"{display_name(service)} is failing", causes[0] if causes[0].is_observed else None)
    host = "" if diagnosis.fault is None else diagnosis.fault.host.name
    return Headline((opening, *diagnosis.sightings, *diagnosis.earlier_changes), _next_step(causes, diagnosis, host))


def opening_of(alert: AlertView) -> list[str]:
    """Return the sentences that say what fails and, if Orca observed that, why. They quote nothing."""
    sentences = [_with_cause(_symptom_of(alert), alert.observed_cause)]
    if others := [display_name(service) for service in alert.affected if service != alert.service]:
        # Some of them may work again, for example on another node.
        sentences.append(f"{listed(others)} {'has' if len(others) == 1 else 'have'} failed too.")
    return sentences


def _symptom_of(alert: AlertView) -> str:
    spec = SPECS[alert.rule]
    if spec.symptom:
        is_past = alert.is_recovering or (alert.impact is not None and alert.impact.is_running_again)
        return f"{alert.subject} {spec.began if is_past else spec.symptom}"
    if is_quorum_loss(alert):
        return "Quorum is lost and nothing can be rescheduled"
    if alert.rule is AlertRule.TUNNEL_DOWN and alert.root_node:
        return f"The tunnel to node {alert.root_node} drops traffic"

    symptom = alert.facts[0].removesuffix(".").partition("; ")[0].partition(": ")[0]
    return f"Node {symptom}" if alert.rule is AlertRule.NODE_FAILED else symptom


def _with_cause(symptom: str, observed: PossibleCause | None) -> str:
    return f"{symptom}." if observed is None else f"{symptom}, because {observed.cause}."


def _next_step(causes: Sequence[PossibleCause], diagnosis: Diagnosis | None, host: str) -> str:
    if diagnosis is not None and diagnosis.is_recovering:
        return _RECOVERING

    first = causes[0]
    advice = ""
    if host:
        advice = _HOST_ADVICE.get(first.kind, "").format(host)
    elif first.is_observed:
        advice = first.advice or _ADVICE.get(first.kind, "")

    rollback = next((cause for cause in causes if cause.fix and cause.fix.action is RemedyAction.ROLLBACK), None)
    if rollback is not None and diagnosis is not None and diagnosis.changes[0].is_blamed:
        undo = f"the change with `{rollback.command}`."
        return f"{advice}, or undo {undo}" if advice else f"Undo {undo}"
    if advice:
        return f"{advice}; see `{first.command}`." if first.fix is None else f"{advice} with `{first.command}`."

    command = first.command
    if diagnosis is not None and (diagnosis.line or first.fix):
        command = f"orca logs {display_name(diagnosis.root)} --tail 50"
    if rollback is None:
        return f"Start with `{command}`."
    return f"Start with `{command}`. You can try `{rollback.command}`, but only its time points to that change."
