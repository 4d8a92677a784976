"""Answers to "what changed?" and "who did it?", from events, revisions, secrets and the audit log. No I/O."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.alerts.ask.cited_statements import USER_ACTIONS, ago, event_statement, listed, safe_message, state_statement
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.question_parser import Question, span_text
from node.alerts.ask.sources import AUDIT_RECORDS_MAX
from node.alerts.ask.topics import ChangeKind, Topic, change_kinds_of
from node.alerts.diagnosis.evidence import describe_revision
from node.alerts.diagnosis.timeline import TAKEOVERS
from node.core.monitoring.event_identity import has_actor
from orca.model.alerts.ask import Statement
from orca.model.alerts.incident_evidence import ChangeSupport, RecentChange
from orca.model.alerts.views import AlertView
from orca.model.deploys.requests import RevisionView
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import DEFAULT_PROJECT, NodeId, ServiceId
from orca.model.services.run_names import owner_of
from orca.model.spec.job_derivation import CRON_ACTOR

CHANGED_S: Final = 86_400
CHANGES_MAX: Final = 12
AUTHORS_MAX: Final = 4
_REVISING: Final = (
    EventKind.SERVICE_DEPLOYED,
    EventKind.SERVICE_ROLLED_BACK,
    EventKind.SERVICE_RESTARTED,
    EventKind.SERVICE_SCALED,
)
_NODE_EVENTS: Final = (
    *(EventKind.MEMBER_JOINED, EventKind.MEMBER_FAILED, EventKind.MEMBER_LEFT),
    *(EventKind.NODE_REMOVED, EventKind.NODE_STARTED, EventKind.RUNTIME_DOWN),
)
_EVENTS: Final = {
    **dict.fromkeys(USER_ACTIONS, ChangeKind.OTHER),
    **dict.fromkeys(_NODE_EVENTS, ChangeKind.NODE),
    EventKind.SERVICE_DEPLOYED: ChangeKind.DEPLOY,
    EventKind.ROLLOUT_FAILED: ChangeKind.DEPLOY,
    EventKind.SERVICE_ROLLED_BACK: ChangeKind.ROLLBACK,
    EventKind.SERVICE_SCALED: ChangeKind.SCALING,
    EventKind.SERVICE_STOPPED: ChangeKind.STOP,
    EventKind.SERVICE_RESTARTED: ChangeKind.RESTART,
    EventKind.SERVICE_REMOVED: ChangeKind.REMOVAL,
    **dict.fromkeys((*TAKEOVERS, EventKind.VOLUME_MOVED, EventKind.RESTORE_FINISHED), ChangeKind.MOVE),
    EventKind.CERTIFICATE_ISSUED: ChangeKind.OTHER,
}
_SERVICE_ACTIONS: Final = {
    "stop_service": (ChangeKind.STOP, "{} was stopped"),
    "start_service": (ChangeKind.OTHER, "{} was started"),
    "remove_service": (ChangeKind.REMOVAL, "{} was removed"),
    "remove_services": (ChangeKind.REMOVAL, "{} was removed"),
}
"""Audited actions that make no revision. They are needed when their events are no longer among the newest."""
_OTHER_ACTIONS: Final = {
    "switch_primary": "The primary of {} was switched",
    "switch_project": "A switchover of {} was requested",
    "move_volume": "A move of {} was started",
    "restore_volume": "The data of {} was restored",
    "set_standby": "A standby of {} was set up",
    "remove_standby": "The standby of {} was removed",
    "promote_standby": "The standby of {} was promoted",
    "acknowledge_alerts": "The alert {} was acknowledged",
    "resolve_alerts": "The alert {} was marked as resolved",
    "silence_alerts": "The {} was set",
    "set_backup_repository": "The backup repository was changed",
    "recover_quorum": "A new quorum was forced",
    "set_quota": "The quota of {} was set",
    "remove_quota": "The quota of {} was removed",
    "create_api_token": "The API {} was created",
    "revoke_api_token": "The API {} was revoked",
    "share_domain": "The {} was shared",
    "unshare_domain": "The {} was unshared",
    **dict.fromkeys(("put_zone", "put_floating_ip", "put_channel", "put_issuer", "create_webhook"), "The {} was set"),
    **dict.fromkeys(
        ("remove_zone", "remove_floating_ip", "remove_channel", "remove_webhook", "remove_volume"), "The {} was removed"
    ),
    **dict.fromkeys(("put_alert_rules", "remove_alert_rules"), "The alert rules were changed"),
}
_ACTIONS: Final = {
    **_SERVICE_ACTIONS,
    **{action: (ChangeKind.OTHER, text) for action, text in _OTHER_ACTIONS.items()},
    "put_secrets": (ChangeKind.SECRET, "The secret {} was set"),
    "delete_secrets": (ChangeKind.SECRET, "The secret {} was removed"),
    "move_secret": (ChangeKind.SECRET, "A secret was moved to {}"),
    "label_node": (ChangeKind.NODE, "The labels of {} were changed"),
    "cordon_node": (ChangeKind.NODE, "{} was cordoned"),
    "drain_node": (ChangeKind.NODE, "{} was drained"),
    "undrain_node": (ChangeKind.NODE, "{} was returned to service"),
    "leave_node": (ChangeKind.NODE, "{} was taken out of the cluster"),
    "remove_node": (ChangeKind.NODE, "{} was removed from the cluster"),
}


class Change(NamedTuple):
    """`subjects` are the IDs of services and secrets, and the names of nodes. `brief` has no time and no values."""

    at_ms: int
    kind: ChangeKind
    subjects: tuple[str, ...]
    has_author: bool
    brief: str
    statement: Statement
    revision: int | None = None
    """The revision that it made, if any."""


def all_changes(facts: Facts) -> list[Change]:
    """Return every change that `facts` show, newest first."""
    every = [*_of_events(facts), *_of_revisions(facts), *_of_secrets(facts), *_of_audit(facts)]
    return sorted(every, key=lambda change: -change.at_ms)


def changes(question: Question, facts: Facts) -> list[Statement]:
    """Report the changes to the question's subjects, or to the whole cluster, newest first."""
    is_of_authors = question.topic is Topic.AUTHOR
    named = [*map(name_of, question.services), *question.nodes, *question.secrets]
    subjects = _subjects(question, facts, is_wide=not is_of_authors and not question.change_kinds)
    found = [
        one
        for one in all_changes(facts)
        if (not named or not subjects.isdisjoint(one.subjects))
        and (not question.change_kinds or one.kind in question.change_kinds)
        and (one.has_author or not is_of_authors)
    ]
    span_s, name = question.span(CHANGED_S), listed(named) or "the cluster"
    start_ms = 0 if is_of_authors and question.span_s is None else facts.now_ms - span_s * 1000
    recent = [one for one in found if one.at_ms >= start_ms]
    # What people did comes before what merely happened, such as a flapping node.
    shown = sorted(recent, key=lambda one: not one.has_author)[: AUTHORS_MAX if is_of_authors else CHANGES_MAX]
    notes = []
    if is_of_authors and not found:
        notes.append(f"No recorded event shows who changed {name}{' in that way' * bool(question.change_kinds)}.")
    elif not recent:
        kinds = " or ".join(one.value for one in question.change_kinds) or "changes"
        notes.append(f"No {kinds} are recorded for {name} {span_text(span_s)}.")
    elif len(recent) > len(shown) and not is_of_authors:
        notes.append(f"Changes {span_text(span_s)} that are not listed: {len(recent) - len(shown)}.")
    audit = () if facts.audit is None else facts.audit.records
    if (from_ms := max(facts.events_from_ms, audit[0].at_ms if len(audit) >= AUDIT_RECORDS_MAX else 0)) > start_ms:
        notes.append(f"The records that were read begin {ago(facts, from_ms)}; earlier changes may be missing.")
    return [
        *(_with_verdict(one, facts) for one in sorted(shown, key=lambda one: -one.at_ms)),
        *(state_statement(facts, text, "events", "orca events --limit 1000") for text in notes),
        *(one.statement for one in ([] if recent else found[:1])),
    ]


def _with_verdict(change: Change, facts: Facts) -> Statement:
    """Return the statement of a change, and add what the most urgent alert that names it says."""
    for alert in facts.firing:
        for named in alert.changes:
            is_same = named.service in change.subjects and named.revision == change.revision
            if is_same and named.support is not ChangeSupport.UNRELATED:
                return replace(change.statement, text=f"{change.statement.text} {verdict_of(named, alert)}")
    return change.statement


def verdict_of(change: RecentChange, alert: AlertView) -> str:
    """Say how strongly the evidence ties a change to an alert."""
    if change.is_blamed:
        return f"The evidence points to it for the failure of {alert.subject}: {change.reason}."
    return f"It came shortly before the failure of {alert.subject}, but only its time points to it."


def _subjects(question: Question, facts: Facts, *, is_wide: bool) -> set[str]:
    """A service is also changed by its secrets and, in a wide sense, by its dependencies and nodes."""
    services = (*question.services, *question.more_services)
    subjects: set[str] = {*services, *question.nodes, *question.secrets}
    subjects.update(one.id for one in facts.secrets if any(user in services for user in one.users))
    if is_wide or question.refers_back:  # "who did that?" may be about the change of a neighbour
        alerts = [alert for service in services for alert in facts.alerts_of(service)]
        subjects.update(change.service for alert in alerts for change in alert.changes if change.is_blamed)
    if is_wide:
        subjects.update(used for one in question.services for used in facts.dependencies(one))
        subjects.update(facts.nodes_of(question.services))
    return subjects


def _of_events(facts: Facts) -> Iterator[Change]:
    for event in reversed(facts.events):
        service = event.service
        if event.kind not in _EVENTS or (service is not None and owner_of(service) != service):
            continue
        text, subject, command = safe_message(event).removesuffix("."), str(service), "orca events"
        details = ""
        if service is not None:
            command = f"orca history {name_of(service)}" if facts.service(service) else command
            revisions = facts.revisions.get(service, ())
            details = "".join(_fields(service, one) for one in revisions if _is_made_by(one, event))
        elif event.kind.value.startswith("member."):
            subject = event.subject or text.partition(" ")[0]
        elif (subject := facts.node_name(event.node)) not in text:
            text = f"On {subject}, {text}"
        statement = event_statement(facts, f"{text}, {ago(facts, event.at_ms)}.{details}", event, command)
        revision = event.revision if event.kind in _REVISING else None
        brief = text.partition(": ")[0]
        yield Change(event.at_ms, _EVENTS[event.kind], (subject,), has_actor(event), brief, statement, revision)


def _is_made_by(revision: RevisionView, event: NodeEvent) -> bool:
    """Return whether `event` made `revision`. Later events, such as a stop, carry the same number."""
    return event.revision == revision.revision and event.kind in _REVISING


def _fields(service: ServiceId, revision: RevisionView) -> str:
    return f" R{describe_revision(name_of(service), revision)[1:]}." if revision.fields else ""


def _of_revisions(facts: Facts) -> Iterator[Change]:
    reported = {(one.service, one.revision) for one in facts.events if one.kind in _REVISING}
    for service, revisions in facts.revisions.items():
        for one in [one for one in revisions if (service, one.revision) not in reported]:
            name, by = name_of(service), f" by {one.author}" if one.author else ""
            brief = f"Revision {one.revision} of {name} ({one.cause}) was made{by}"
            text = f"{brief}, {ago(facts, one.created_at_ms)}."
            kind = next(iter(change_kinds_of(one.cause)), ChangeKind.DEPLOY)
            said = state_statement(facts, text + _fields(service, one), f"history of {name}", f"orca history {name}")
            yield Change(one.created_at_ms, kind, (service,), bool(by), brief, said, one.revision)


def _of_secrets(facts: Facts) -> Iterator[Change]:
    """The list of secrets has each one's last change, also for a caller who cannot read the audit log."""
    for one in facts.secrets:
        brief = f"The secret {one.id} was set by {one.updated_by}"
        said = state_statement(facts, f"{brief}, {ago(facts, one.updated_at_ms)}.", "secrets", "orca secrets ls")
        yield Change(one.updated_at_ms, ChangeKind.SECRET, (one.id,), True, brief, said)


def _of_audit(facts: Facts) -> Iterator[Change]:
    latest = {one.updated_at_ms for one in facts.secrets}
    for one in reversed(() if facts.audit is None else facts.audit.records):
        is_reported = (one.action in _SERVICE_ACTIONS and one.at_ms >= facts.events_from_ms) or (
            one.action == "put_secrets" and one.at_ms in latest
        )
        if one.action not in _ACTIONS or one.result != "ok" or is_reported or one.actor == CRON_ACTOR:
            continue
        (kind, wording), subject = _ACTIONS[one.action], facts.node_name(NodeId(one.subject))
        names = re.split(",? ", subject)
        names += [] if kind is ChangeKind.NODE else [f"{DEFAULT_PROJECT}/{name}" for name in names]
        brief = f"{wording.format(subject)} by {one.actor or 'Orca'}"
        said = state_statement(facts, f"{brief}, {ago(facts, one.at_ms)}.", "audit log", "orca audit")
        yield Change(one.at_ms, kind, tuple(names), True, brief, said)
