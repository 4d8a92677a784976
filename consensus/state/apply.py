"""Apply a command to the state. Total, deterministic, and the state's only writer."""

from collections.abc import Callable
from typing import Any, Final, get_args

from consensus.state.cluster import REQUEST_CHANGES_KEPT, REQUESTS_KEPT, TRIM_BATCH, ClusterState, FrozenState, Outcome
from consensus.state.commands import (
    AdmitNode,
    AlertCommand,
    AuditCommand,
    AuthorityCommand,
    Autoscale,
    BackupCommand,
    Change,
    ClaimSubnet,
    CleanupCommand,
    ClusterCommand,
    Command,
    CommitPlan,
    DomainCommand,
    FileStandbyCommand,
    LeaseCommand,
    LockCommand,
    MoveCommand,
    NodeCommand,
    NotificationCommand,
    OrderCommand,
    PinImage,
    QuotaCommand,
    SecretCommand,
    ServiceCommand,
    SetTunnel,
    TokenCommand,
    VolumeCommand,
    WebhookCommand,
)
from consensus.state.commands.base import OLDEST_WORKING_SCHEMA
from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.commands.failover import FailoverCommand
from consensus.state.commands.following import RecordTags, SkipImages
from consensus.state.commands.postgres import PostgresCommand
from consensus.state.commands.previews import ExpirePreview
from consensus.state.commands.public_address import PublicAddressCommand
from consensus.state.commands.restores import RestoreCommand
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptRevisions
from consensus.state.commands.sso import SsoCommand
from consensus.state.commands.updates import UpdateCommand
from consensus.state.handlers.access.certificate_authorities import apply_authority
from consensus.state.handlers.access.git_webhooks import apply_webhook
from consensus.state.handlers.access.project_limits import check_limits, record_independent_projects
from consensus.state.handlers.access.sso import apply_sso
from consensus.state.handlers.access.tokens import apply_token
from consensus.state.handlers.alerts.marks_and_rules import apply_alert
from consensus.state.handlers.alerts.notifications import apply_notification
from consensus.state.handlers.audit import apply_audit_event, record_audit, token_label
from consensus.state.handlers.backups.schedule import apply_backup
from consensus.state.handlers.cluster_settings import apply_cluster_command
from consensus.state.handlers.deploys.locks import apply_lock
from consensus.state.handlers.deploys.scaling import apply_autoscale
from consensus.state.handlers.drill import confine
from consensus.state.handlers.failover import apply_failover
from consensus.state.handlers.following import apply_following, settle_followed
from consensus.state.handlers.image_pins import pin_image
from consensus.state.handlers.ingress.acme_orders import apply_order
from consensus.state.handlers.ingress.public_address import apply_public_address
from consensus.state.handlers.ingress.shared_domains import apply_domain, check_claims
from consensus.state.handlers.leases import apply_lease
from consensus.state.handlers.network import claim_subnet, set_tunnel
from consensus.state.handlers.nodes import apply_node
from consensus.state.handlers.plans import apply_plan
from consensus.state.handlers.postgres import apply_postgres
from consensus.state.handlers.previews import expire_preview, settle_previews
from consensus.state.handlers.quotas import apply_quota
from consensus.state.handlers.restores.guard import check_not_restoring, check_not_updating, settle_restores
from consensus.state.handlers.restores.phases import apply_restore
from consensus.state.handlers.results_and_validation import (
    NAME_MAX,
    CommandRejected,
    HandlerResult,
    check_text,
    check_time,
)
from consensus.state.handlers.secret_versions import settle_secret_versions
from consensus.state.handlers.secrets import apply_secret
from consensus.state.handlers.service_removal import expire_former_services
from consensus.state.handlers.services import apply_service
from consensus.state.handlers.spec_credentials import add_credential_key, encrypt_revisions
from consensus.state.handlers.updates.phases import apply_update, settle_updates, skip_update
from consensus.state.handlers.volume_moves import apply_move
from consensus.state.handlers.volumes.cleanup import apply_cleanup
from consensus.state.handlers.volumes.file_standbys import apply_file_standby
from consensus.state.handlers.volumes.locations import apply_volume
from consensus.state.request_ids import REUSED, is_reused, record_digest
from consensus.state.schema import explain_unfinished_upgrade, schema_of
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import LogIndex, RequestId, StateRevision

type _Handler = Callable[[ClusterState, StateRevision, Any], HandlerResult]
_REQUEST_TYPES: Final = (Change, AdmitNode)


def _handlers() -> dict[type, _Handler]:
    """Return the handler for each command type.

    A table, because a chain of `isinstance` checks took two thirds of a command's time.
    """
    by_noun: tuple[tuple[Any, _Handler], ...] = (
        (ServiceCommand, apply_service),
        (BeginDeploy, lambda _state, at, _command: HandlerResult(ticket=at)),
        (CommitPlan, apply_plan),
        (Autoscale, apply_autoscale),
        (PinImage, pin_image),
        (RecordTags, apply_following),
        (SkipImages, skip_update),
        (AddCredentialKey, add_credential_key),
        (EncryptRevisions, encrypt_revisions),
        (ClaimSubnet, claim_subnet),
        (SetTunnel, set_tunnel),
        (NodeCommand, apply_node),
        (TokenCommand, apply_token),
        (SsoCommand, apply_sso),
        (AuthorityCommand, apply_authority),
        (SecretCommand, apply_secret),
        (WebhookCommand, apply_webhook),
        (LockCommand, apply_lock),
        (QuotaCommand, apply_quota),
        (DomainCommand, apply_domain),
        (PublicAddressCommand, apply_public_address),
        (AlertCommand, apply_alert),
        (NotificationCommand, apply_notification),
        (OrderCommand, apply_order),
        (BackupCommand, apply_backup),
        (VolumeCommand, apply_volume),
        (MoveCommand, apply_move),
        (FileStandbyCommand, apply_file_standby),
        (PostgresCommand, apply_postgres),
        (FailoverCommand, apply_failover),
        (RestoreCommand, apply_restore),
        (UpdateCommand, apply_update),
        (ExpirePreview, expire_preview),
        (CleanupCommand, apply_cleanup),
        (LeaseCommand, apply_lease),
        (ClusterCommand, apply_cluster_command),
        (AuditCommand, lambda _state, _at, command: apply_audit_event(command)),
    )
    return {kind: handler for noun, handler in by_noun for kind in get_args(noun) or (noun,)}


_HANDLERS: Final = _handlers()
assert _HANDLERS.keys() == set(get_args(Command)), "a command type has no handler"


def apply(state: ClusterState, index: LogIndex, command: Command) -> Outcome:
    """Apply `command`, the log entry at `index`, to `state`."""
    assert not isinstance(state, FrozenState), "a frozen state is read-only"
    asked = command if isinstance(command, _REQUEST_TYPES) else None
    request_id = None if asked is None else asked.request_id
    if request_id is not None and request_id in state.requests:
        return state.requests[request_id]
    token = "" if asked is None else token_label(state, command)
    try:
        _check_stamps(state, command, request_id)
        done = _dispatch(state, StateRevision(int(index)), command)
    except CommandRejected as refusal:
        outcome = Outcome(revision=state.revision, error=refusal.error, message=refusal.message)
    else:
        outcome = Outcome(
            revision=state.revision, changes=done.changes, leases=done.leases, secrets=done.secrets, ticket=done.ticket
        )
    if asked is not None:
        record_audit(state, index, asked, outcome, token)
    if request_id is not None and len(request_id) <= NAME_MAX:
        _remember(state, request_id, outcome)
    return outcome


def _check_stamps(state: ClusterState, command: Command, request_id: RequestId | None) -> None:
    needed = schema_of(command)
    # The logs of older schemas have many commands that this release would not propose there.
    if needed > max(state.schema, OLDEST_WORKING_SCHEMA):
        raise CommandRejected("not_available", explain_unfinished_upgrade(state, needed))
    check_time("at_ms", command.at_ms)
    if request_id is not None:
        check_text("request_id", request_id)
        if is_reused(state.request_digests, request_id):
            raise CommandRejected("conflict", REUSED)
    if isinstance(command, _REQUEST_TYPES):
        check_text("the actor", command.actor, may_be_empty=True)
        check_text("the origin", command.origin, may_be_empty=True)


def _dispatch(state: ClusterState, at: StateRevision, command: Command) -> HandlerResult:
    command = confine(state, command)
    check_limits(state, command)
    check_claims(state, command)
    check_not_updating(state, command)
    check_not_restoring(state, command)
    done = _HANDLERS[type(command)](state, at, command)
    record_independent_projects(state, command)
    if state.updates and (state.revision == at or isinstance(command, Change)):
        settle_updates(state, at, command.at_ms)
    if state.project_copies:
        settle_previews(state, at, command)
    if state.former_services and state.plan_revision == at:
        expire_former_services(state, command.earliest_ms)
    settle_secret_versions(state, at, command)
    settle_restores(state, command)
    if state.followed:
        settle_followed(state)
    return done


def _remember(state: ClusterState, request_id: RequestId, outcome: Outcome) -> None:
    if state.schema >= SchemaChange.BOUND_REQUESTS and not is_reused(state.request_digests, request_id):
        record_digest(state.request_digests, request_id)

    state.requests[request_id] = outcome
    state.request_changes += len(outcome.changes)
    surplus = len(state.requests) - REQUESTS_KEPT
    if surplus < TRIM_BATCH and state.request_changes <= REQUEST_CHANGES_KEPT:
        return
    for oldest in list(state.requests)[:-1]:
        if surplus <= 0 and state.request_changes <= REQUEST_CHANGES_KEPT:
            break
        state.request_changes -= len(state.requests.pop(oldest).changes)
        surplus -= 1
