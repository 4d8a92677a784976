"""The audit log: actor, action, origin and result, in two bounded tables.

One holds every change in the Raft log, including rejected ones, and actions that nodes performed locally. The other
holds requests that nodes denied before proposing them.
"""

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from consensus.state.cluster import AUDIT_KEPT, REFUSALS_KEPT, ClusterState, trim
from consensus.state.commands import (
    AcknowledgeAlerts,
    AcquireLock,
    AdmitNode,
    Change,
    Command,
    CreateApiToken,
    DeleteSecrets,
    MoveSecret,
    PutCustomRules,
    PutSecrets,
    PutServices,
    RecordAuditEvent,
    ReencryptSecrets,
    RemoveCustomRules,
    ResolveAlerts,
    RevokeApiToken,
    SilenceAlerts,
)
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.restores import RestoreProject
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.shared_domains import SetDashboardDomain
from consensus.state.commands.sso import PutSso, PutSsoRule, RevokeSsoUser
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_text,
)
from consensus.state.queries.secrets.own_secrets import public_id
from consensus.state.records.access import AuditRecord
from consensus.state.records.outcome import Outcome
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import LogIndex, ServiceId, display_name
from orca.model.restores.views import VolumeSource
from orca.model.secrets.references import is_internal

SUBJECTS_SHOWN: Final = 5
TEXT_SHOWN: Final = 300
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_SUBJECT_FIELDS: Final = {
    "service": "",
    "node": "",
    "volume": "volume ",
    "token": "token ",
    "authority": "CA ",
    "webhook": "webhook ",
    "version": "data key ",
    "to": "schema ",
    "epoch": "epoch ",
    "silence": "silence ",
    "channel": "channel ",
    "project": "project ",
    "pattern": "domain ",
    "zone": "zone ",
    "floating_ip": "floating IP ",
    "domain": "certificate for ",
    "directory": "public CA ",
    "principal": "",
    "user": "user ",
}
"""The first of these fields that a command has is its audit subject."""


def apply_audit_event(command: RecordAuditEvent) -> HandlerResult:
    """Validate an audit event reported by a node; `record_audit` stores it."""
    check_text("the action", command.action)
    check_text("the result", command.result)
    check_text("the subject", command.subject, length_max=TEXT_MAX, may_be_empty=True)
    check_text("the message", command.message, length_max=TEXT_MAX, may_be_empty=True)
    if command.count < 1:
        raise CommandRejected("invalid_request", f"invalid audit event count {command.count}: must be at least 1")
    return NOTHING


def token_label(state: ClusterState, command: Command) -> str:
    """Return the name of the API token that `command` creates or revokes, if any. Call it before that is applied."""
    if state.schema < SchemaChange.TOKEN_SUBJECTS:
        return ""
    if isinstance(command, CreateApiToken):
        return command.name
    if isinstance(command, RevokeApiToken) and (token := state.api_tokens.get(command.token)) is not None:
        return f"of {token.user}" if token.user else token.name
    return ""


def record_audit(
    state: ClusterState, index: LogIndex, command: Change | AdmitNode, outcome: Outcome, token: str = ""
) -> None:
    """Add `command` and its outcome to the audit log. `token` is its `token_label`."""
    if isinstance(command, RecordAuditEvent) and not outcome.error:
        _record_audit_event(state, index, command)
        return

    subject = subject_of(command)
    if token and isinstance(command, CreateApiToken | RevokeApiToken):
        subject = f"token {token} ({command.token})"
    if isinstance(command, SwitchProject) and state.schema >= SchemaChange.SWITCHOVER_SUBJECTS:
        node = state.nodes.get(command.node)
        subject = f"project {command.project} to {command.node if node is None else node.name}"
    if state.schema >= SchemaChange.DATA_SUBJECTS:
        subject = _with_data_source(command, subject)

    tag = type(command).__struct_config__.tag
    state.audit[index] = AuditRecord(
        index=index,
        at_ms=command.at_ms,
        actor=_truncate(command.actor),
        origin=_truncate(command.origin),
        action=str(tag),
        subject=_truncate(subject),
        result=outcome.error or "ok",
        message=_truncate(outcome.message),
    )
    trim(state.audit, AUDIT_KEPT)


def _record_audit_event(state: ClusterState, index: LogIndex, audited: RecordAuditEvent) -> None:
    is_refusal = audited.result != "ok"
    table = state.refusals if is_refusal else state.audit
    table[index] = AuditRecord(
        index=index,
        at_ms=audited.at_ms,
        actor=_truncate(audited.actor),
        origin=_truncate(audited.origin),
        action=audited.action,
        subject=_truncate(audited.subject),
        result=audited.result,
        message=_truncate(audited.message),
        count=audited.count,
    )
    trim(table, REFUSALS_KEPT if is_refusal else AUDIT_KEPT)


def subject_of(command: Change | AdmitNode) -> str:  # noqa: C901, PLR0911 - one for each kind
    """Return a short description of the subject of `command`. For a secret, this is only its name."""
    match command:
        case PutServices():
            services = _listed([display_name(entry.spec.id) for entry in command.entries])
            secrets = _listed([one.secret for one in command.secrets if not is_internal(one.secret)])
            return f"{services}; secrets {secrets}" if secrets else services
        case PutSecrets() | ReencryptSecrets() | DeleteSecrets():
            named = command.secrets if isinstance(command, DeleteSecrets) else [one.secret for one in command.entries]
            return _listed([public_id(one) for one in named])
        case RemoveServices() if command.services:
            return _listed([display_name(one) for one in command.services])
        case RemoveServices() if command.deletes_preview:
            return f"preview {command.project}, with its data"
        case MoveSecret():
            return command.entry.secret
        case AcquireLock():
            return _listed([f"project {project}" for project in command.projects])
        case AcknowledgeAlerts() | ResolveAlerts():
            return _listed(command.alerts)
        case PutCustomRules() | RemoveCustomRules():
            names = command.names if isinstance(command, RemoveCustomRules) else [rule.name for rule in command.rules]
            return _listed([f"rule {name}" for name in names]) or "no rules"
        case SilenceAlerts():
            return f"silence {command.silence}: {_describe_silence(command)}"
        case PutSso():
            return f"provider {command.settings.issuer}"
        case SetDashboardDomain():
            return command.dashboard_domain or "no domain"
        case RevokeSsoUser() if command.ends_all:
            return f"user {command.user}, with their tokens"
        case PutSsoRule():
            rule = command.rule
            return f"{rule.principal} as {rule.role.value} of {_listed(rule.projects) or 'all projects'}"
        case _:
            return _by_field(command)


def _with_data_source(command: Change | AdmitNode, subject: str) -> str:
    """Return `subject` with the data that `command` restores, or copies into a preview."""
    if isinstance(command, RestoreProject):
        verb = "undo the last restore, back to" if command.is_undo else "restore to"
        volume = f", only volume {command.only_volume}" if command.only_volume else ""
        return f"{subject}: {verb} {_describe_data(command.sources)}{volume}"

    if not isinstance(command, PutServices) or command.copy is None:
        return subject

    # The source comes first, because a long list of services is cut off.
    preview = command.copy
    copied = "" if preview.sources is None else f", with {_describe_data(preview.sources)}"
    return f"preview {preview.project} of {preview.source}{copied}: {subject}"


def _describe_data(sources: Sequence[VolumeSource]) -> str:
    if not sources:
        return "no data"

    # Volumes that come from backups each have their own time.
    oldest = _utc_text(min(source.at_ms for source in sources))
    newest = _utc_text(max(source.at_ms for source in sources))
    return f"data of {newest}" if oldest == newest else f"data from between {oldest} and {newest}"


def _utc_text(at_ms: int) -> str:
    """Return a time in RFC 3339."""
    try:
        moment = _EPOCH + timedelta(milliseconds=at_ms)
    except OverflowError:  # `apply` must not fail, whatever a command says
        return f"{at_ms} ms after 1970"
    return moment.isoformat(timespec="seconds").replace("+00:00", "Z")


def _by_field(command: Change | AdmitNode) -> str:
    for name, words in _SUBJECT_FIELDS.items():
        value = getattr(command, name, None)
        if value is not None:
            return words + (display_name(ServiceId(value)) if name == "service" else str(value))
    return "the cluster"


def _describe_silence(command: SilenceAlerts) -> str:
    service = None if command.service is None else display_name(command.service)
    named = (("service", service), ("project", command.project), ("node", command.node), ("rule", command.rule))
    return ", ".join(f"{what} {name}" for what, name in named if name)


def _listed(names: Sequence[str]) -> str:
    more = len(names) - SUBJECTS_SHOWN
    return ", ".join(names[:SUBJECTS_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _truncate(text: str) -> str:
    return text if len(text) <= TEXT_SHOWN else text[: TEXT_SHOWN - 1] + "…"
