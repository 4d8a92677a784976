"""Reduce a diagnosed alert to the parts of its summary. No I/O."""

import re
from typing import Final

from node.alerts.diagnosis.host_incidents import is_quorum_loss
from node.alerts.diagnosis.result import Diagnosis
from node.alerts.log_message import message_of
from node.alerts.summaries.brief import Brief, listed, without_marks
from node.monitoring.alert_rules import SPECS
from orca.model.alert import AlertRule, AlertView, CauseKind
from orca.model.ids import ServiceId, display_name

QUOTE_CHARACTERS_MAX: Final = 160
_K = CauseKind
_ADVICE: Final = {
    _K.APPLICATION_ERROR: "Fix the code",
    _K.AUTHENTICATION: "Check the user name and password",
    _K.CERTIFICATE: "Check the certificate and its CA",
    _K.CONNECTION_LIMIT: "Open fewer connections or raise the limit",
    _K.CORRUPT_DATA: "Copy the damaged data first, then repair it or restore a backup",
    _K.CPU_LIMIT: "Raise the CPU limit or add replicas",
    _K.DEPENDENCY_DOWN: "Bring it back",
    _K.DEPENDENCY_UNREACHABLE: "Check the address and port that it connects to",
    _K.DISK_FULL: "Free up space or enlarge the disk",
    _K.EXITS_NORMALLY: "Keep the program in the foreground, or run it as a job",
    _K.HEALTH_CHECK: "Correct the health check",
    _K.IMAGE_NOT_FOUND: "Check the image name and tag",
    _K.INVALID_CONFIG: "Correct the configuration",
    _K.LOCKED: "Find the process that holds the lock before you remove any lock file",
    _K.LOOPBACK_LISTENER: "Make it listen on 0.0.0.0",
    _K.MISSING_FILE: "Add the file or correct its path",
    _K.MISSING_LIBRARY: "Install the module and rebuild the image",
    _K.MISSING_SECRET: "Create the secret or add it to the spec",
    _K.MISSING_SETTING: "Add the setting",
    _K.OPEN_FILES_LIMIT: "Fix the leak, or raise nofile in ulimits, which is only 1,024 by default since Docker 29",
    _K.OUT_OF_MEMORY: "Raise the memory limit or use less memory",
    _K.PERMISSION_DENIED: "Check the user and its permissions",
    _K.PORT_IN_USE: "Free the port or choose another",
    _K.PROCESS_LIMIT: "Raise the process limit or start fewer processes",
    _K.REGISTRY_DENIED: "Check the image name and the registry login",
    _K.REGISTRY_UNREACHABLE: "Check the registry address and the network",
    _K.SCHEMA_MISMATCH: "Run the missing migrations, or deploy code that fits the schema",
    _K.TIMEOUT: "Find the slow operation",
    _K.UNKNOWN_HOST: "Correct the host name",
    _K.WRONG_ARCHITECTURE: "Rebuild the image for this CPU architecture",
    _K.WRONG_PORT: "Make the two ports match",
}
_HOST_ADVICE: Final = {
    _K.DISK_FULL: "Free up space on {} or enlarge its disk",
    _K.ENGINE_DOWN: "Start or restart Docker on {}",
    _K.NETWORK_BLOCKED: "Correct the firewall or the MTU of {} and its peers",
    _K.NODE_DOWN: "Bring {} back",
    _K.OUT_OF_MEMORY: "Free up memory on {} or move services away",
}
_QUORUM_ADVICE: Final = (
    "Bring the voters back, which loses nothing. Only if they are gone for good, run `orca quorum recover` on a "
    "survivor, which loses the changes that it has not received"
)
_RECOVERING: Final = "That is over, and the alert resolves once the errors have stopped"


def alert_brief(alert: AlertView, diagnosis: Diagnosis | None) -> Brief:
    """Return the brief of an alert whose causes already include those of `diagnosis`."""
    if alert.service is not None and diagnosis is not None and diagnosis.causes:
        return service_brief(alert.service, alert.rule, diagnosis, alert.affected)
    symptom = re.split(r"[:;] |, measured|\.$", alert.facts[0], maxsplit=1)[0]
    if SPECS[alert.rule].symptom:
        symptom = f"{alert.subject} {SPECS[alert.rule].symptom}"
    elif is_quorum_loss(alert) and alert.root_node:
        symptom = "Quorum is lost and nothing can be rescheduled"
    elif alert.rule is AlertRule.TUNNEL_DOWN and alert.root_node:
        symptom = f"The tunnel to node {alert.root_node} drops traffic"
    elif alert.rule is AlertRule.NODE_FAILED:
        symptom = f"Node {symptom}"
    if alert.root_node and alert.affected:
        symptom += f", which affects {_listed(alert.affected)}"
    first = alert.causes[0]
    return Brief(
        opening=f"{symptom}, {'probably' if alert.root_node and len(alert.causes) == 1 else 'possibly'} because",
        cause=first,
        advice=_QUORUM_ADVICE if is_quorum_loss(alert) else _advice(first.kind, alert.root_node),
        log="" if diagnosis is None else _quote(diagnosis.line),
        change="" if diagnosis is None else _change_sentence(diagnosis),
    )


def service_brief(
    service: ServiceId, rule: AlertRule | None, diagnosis: Diagnosis, affected: tuple[ServiceId, ...]
) -> Brief:
    """Return the brief of a service whose diagnosis has a cause."""
    first = diagnosis.causes[0]
    symptom = f"{display_name(service)} {'is failing' if rule is None else SPECS[rule].symptom}"
    host = "" if diagnosis.fault is None else diagnosis.fault.host.name
    if host:
        symptom += "" if diagnosis.root == service else f" without {display_name(diagnosis.root)}"
    elif diagnosis.root == service and affected:
        symptom += f" and breaks {_listed(affected)}"
    elif diagnosis.root != service and first.kind is not _K.DEPENDENCY_DOWN and not diagnosis.is_of_neighbour:
        symptom += f" as a result of a failure in {display_name(diagnosis.root)}"
    return Brief(
        opening=f"{symptom}, {'probably' if diagnosis.is_clear else 'possibly'} because",
        cause=first,
        advice=_RECOVERING if diagnosis.is_recovering else diagnosis.advice or _advice(first.kind, host),
        log=_quote(diagnosis.line or diagnosis.start_error),
        change=_change_sentence(diagnosis),
    )


def _change_sentence(diagnosis: Diagnosis) -> str:
    """Name the suspect change, if there is one."""
    best = diagnosis.suspect
    if best is None:
        return ""

    # The rules must not pick one of several equal suspects.
    name = display_name(best.service)
    rank = (best.service, best.revision, best.support)
    keys = [change.key for change in diagnosis.changes if (change.service, change.revision, change.support) == rank]
    text = best.text if len(keys) == 1 else f"revision {best.revision} of {name} changed {listed(keys)}"
    is_link_known = diagnosis.is_of_neighbour or best.service in diagnosis.affected
    link = f"; {name} uses {best.shared}" if best.shared and not is_link_known else ""
    return f"Shortly before, {without_marks(text)}{link}."


def unread_note(diagnosis: Diagnosis | None) -> str:
    """Return the sentence that follows a guess that was made without some logs, with a leading space."""
    if diagnosis is None or diagnosis.is_clear or not diagnosis.unread:
        return ""
    return f" The logs of {listed(diagnosis.unread)} could not be read."


def _advice(kind: CauseKind, host: str) -> str:
    return _HOST_ADVICE.get(kind, "").format(host) if host else _ADVICE.get(kind, "")


def _quote(line: str) -> str:
    """Return the message of a log line, short enough for a summary."""
    message = without_marks(message_of(line))
    if len(message) <= QUOTE_CHARACTERS_MAX:
        return message
    half = QUOTE_CHARACTERS_MAX // 2  # the type of an error comes first, and its reason last
    return f"{message[:half].rsplit(' ', 1)[0]} … {message[-half:].split(' ', 1)[-1]}"


def _listed(services: tuple[ServiceId, ...]) -> str:
    return listed([display_name(one) for one in services])
