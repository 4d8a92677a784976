"""Reduce a diagnosed alert to the parts of its summary. No I/O."""

import re
from typing import Final

from node.alerts.diagnosis.log_analysis import message_of
from node.alerts.diagnosis.root_cause import Diagnosis
from node.alerts.summaries.brief import Brief
from orca.model.alert import AlertRule, AlertView, CauseKind
from orca.model.ids import ServiceId, display_name

QUOTE_CHARACTERS_MAX: Final = 160
AFFECTED_MAX: Final = 3
_K = CauseKind
_SYMPTOMS: Final = {
    AlertRule.OUT_OF_MEMORY: "was OOM-killed",
    AlertRule.START_FAILED: "cannot start",
    AlertRule.CRASH_LOOP: "keeps restarting",
    AlertRule.COPY_FAILED: "failed",
    AlertRule.ROLLOUT_FAILED: "failed to roll out",
    AlertRule.UNHEALTHY: "fails its health check",
    AlertRule.ERROR_SURGE: "returns 5xx errors",
    AlertRule.SLOW_ANSWERS: "responds slowly",
    AlertRule.QUEUE_FULL: "cannot keep up with its requests",
}
_ADVICE: Final = {
    _K.APPLICATION_ERROR: "Fix the code",
    _K.AUTHENTICATION: "Check the user name and password",
    _K.CERTIFICATE: "Check the certificate and its CA",
    _K.CONNECTION_LIMIT: "Open fewer connections or raise the limit",
    _K.CORRUPT_DATA: "Repair the data or restore a backup",
    _K.CPU_LIMIT: "Raise the CPU limit or add replicas",
    _K.DEPENDENCY_DOWN: "Bring it back",
    _K.DEPENDENCY_UNREACHABLE: "Check the address and port that it connects to",
    _K.DISK_FULL: "Free up space or enlarge the disk",
    _K.EXITS_NORMALLY: "Keep the program in the foreground, or run it as a job",
    _K.HEALTH_CHECK: "Correct the health check",
    _K.IMAGE_NOT_FOUND: "Check the image name and tag",
    _K.INVALID_CONFIG: "Correct the configuration",
    _K.LOCKED: "Stop the other process or remove the stale lock",
    _K.LOOPBACK_LISTENER: "Make it listen on 0.0.0.0",
    _K.MISSING_FILE: "Add the file or correct its path",
    _K.MISSING_LIBRARY: "Install the module and rebuild the image",
    _K.MISSING_SECRET: "Create the secret or add it to the spec",
    _K.MISSING_SETTING: "Add the setting",
    _K.OPEN_FILES_LIMIT: "Raise the limit on open files or fix the leak",
    _K.OUT_OF_MEMORY: "Raise the memory limit or use less memory",
    _K.PERMISSION_DENIED: "Check the user and its permissions",
    _K.PORT_IN_USE: "Free the port or choose another",
    _K.PROCESS_LIMIT: "Raise the process limit or start fewer processes",
    _K.REGISTRY_DENIED: "Check the image name and the registry login",
    _K.REGISTRY_UNREACHABLE: "Check the registry address and the network",
    _K.SCHEMA_MISMATCH: "Run the database migrations",
    _K.TIMEOUT: "Find the slow operation",
    _K.UNKNOWN_HOST: "Correct the host name",
    _K.WRONG_ARCHITECTURE: "Rebuild the image for this CPU architecture",
    _K.WRONG_PORT: "Make the two ports match",
}
_SIGN: Final = re.compile("“(.+)”")


def alert_brief(alert: AlertView, diagnosis: Diagnosis | None) -> Brief:
    """Return the brief of an alert whose causes already include those of `diagnosis`."""
    if alert.service is not None and diagnosis is not None and diagnosis.causes:
        return service_brief(alert.service, alert.rule, diagnosis, alert.affected)
    symptom = re.split(r"[:;] |, measured|\.$", alert.facts[0], maxsplit=1)[0]
    if alert.rule in _SYMPTOMS:
        symptom = f"{alert.subject} {_SYMPTOMS[alert.rule]}"
    first = alert.causes[0]
    return Brief(
        opening=f"{symptom}, possibly because",
        cause=first.cause,
        advice=_ADVICE.get(first.kind, ""),
        command=first.command,
        log="" if diagnosis is None else _quote(diagnosis.line),
    )


def service_brief(
    service: ServiceId, rule: AlertRule | None, diagnosis: Diagnosis, affected: tuple[ServiceId, ...]
) -> Brief:
    """Return the brief of a service whose diagnosis has a cause."""
    first = diagnosis.causes[0]
    symptom = f"{display_name(service)} {'is failing' if rule is None else _SYMPTOMS[rule]}"
    if diagnosis.root == service and affected:
        symptom += f" and breaks {_listed(affected)}"
    elif diagnosis.root != service and first.kind is not _K.DEPENDENCY_DOWN:
        symptom += f" as a result of a failure in {display_name(diagnosis.root)}"
    sign = _SIGN.search(first.because)
    return Brief(
        opening=f"{symptom}, {'probably' if diagnosis.is_clear else 'possibly'} because",
        cause=first.cause,
        advice=_ADVICE.get(first.kind, ""),
        command=first.command,
        log=_quote(diagnosis.line or diagnosis.start_error),
        sign="" if sign is None else sign[1],
        is_bug=first.kind is _K.APPLICATION_ERROR,
    )


def _quote(line: str) -> str:
    """Return the message of a log line, without the marks that delimit quotes and commands in a summary."""
    message = message_of(line).translate(str.maketrans("`“”", '\'""'))
    if len(message) <= QUOTE_CHARACTERS_MAX:
        return message
    half = QUOTE_CHARACTERS_MAX // 2  # the type of an error comes first, and its reason last
    return f"{message[:half].rsplit(' ', 1)[0]} … {message[-half:].split(' ', 1)[-1]}"


def _listed(services: tuple[ServiceId, ...]) -> str:
    names = [display_name(one) for one in services[:AFFECTED_MAX]]
    names += [f"{len(services) - AFFECTED_MAX} more"] if len(services) > AFFECTED_MAX else []
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))
