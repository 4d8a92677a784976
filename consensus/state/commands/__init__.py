"""Commands of the replicated state machine, which are the payloads of the log.

Wire rules: every command has a tag, new fields have defaults, and nothing is ever renamed or retyped. Fields at their
default are omitted. An unknown field or tag stops the node that reads it; `consensus.state.schema` defines when new
ones may be used.

To add a command:
1. Define the struct in the module for its kind, with a new tag. Derive it from `Change` (requested by a client: applied
   once per `request_id`, audited) or `SystemCommand` (internal: idempotent, not audited). If a release without it is in
   use, set `since` to the next schema and raise `SCHEMA`.
2. Add it to that module's union (`NodeCommand`, ...). A new union also goes into `Command` below.
3. Handle it in `consensus.state.handlers.<kind>`. Every rejection has a code from `orca.errors` and says how to fix it.
   Take `at_ms` and IDs from the command; read nothing external.
4. Give it an audit subject in `consensus.state.handlers.audit`.
5. Limit every collection that it can grow, in its handler.
6. Test it: a table test of its effects and errors, a strategy in `tests/unit/consensus/state/command_strategies.py`,
   and an invariant in `ClusterState.check_invariants`.
"""

import msgspec

from consensus.state.commands import base
from consensus.state.commands.acme_orders import (
    ClaimOrder,
    DropOrders,
    IssuedCertificate,
    OrderCommand,
    OrderNow,
    PutIssuer,
    SettleOrder,
)
from consensus.state.commands.alerts import (
    AcknowledgeAlerts,
    AlertCommand,
    EndSilence,
    PutCustomRules,
    RemoveCustomRules,
    ResolveAlerts,
    SilenceAlerts,
)
from consensus.state.commands.audit import AuditCommand, RecordAuditEvent
from consensus.state.commands.backups import BackupCommand, ClaimBackup, PlanBackups, SettleBackup
from consensus.state.commands.base import Change, CommandStruct, SystemCommand
from consensus.state.commands.cluster_settings import BeginEpoch, ChangeSettings, ClusterCommand, RaiseSchema
from consensus.state.commands.credentials import (
    AuthorityCommand,
    CreateApiToken,
    CreateJoinToken,
    CreateWebhook,
    DeleteSecrets,
    DropAuthority,
    DropDataKey,
    EncryptedEntry,
    MoveSecret,
    PutAuthority,
    PutDataKey,
    PutIngressAuthority,
    PutSecrets,
    ReencryptSecrets,
    RemoveWebhook,
    RevokeApiToken,
    RevokeJoinToken,
    SecretCommand,
    SetSigningAuthority,
    SettleWebhook,
    TokenCommand,
    WebhookCommand,
    WrapDataKey,
)
from consensus.state.commands.deploy_locks import AcquireLock, LockCommand, ReleaseLock
from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.commands.failover import FailoverCommand
from consensus.state.commands.following import FollowingCommand
from consensus.state.commands.image_pins import PinImage
from consensus.state.commands.leases import (
    AcquireLease,
    ExpireLeases,
    LeaseCommand,
    LeaseRef,
    ReleaseLeases,
    RenewLeases,
)
from consensus.state.commands.network import ClaimSubnet, SetTunnel
from consensus.state.commands.nodes import (
    AdmitNode,
    CordonNode,
    DrainNode,
    LabelNode,
    LeaveNode,
    NodeCommand,
    RecordCertificate,
    RedeemJoinToken,
    RemoveNode,
    UndrainNode,
)
from consensus.state.commands.notifications import (
    ClaimNotifications,
    NotificationCommand,
    NotificationEntry,
    PutChannel,
    RemoveChannel,
    SettleNotifications,
)
from consensus.state.commands.postgres import PostgresCommand
from consensus.state.commands.previews import ExpirePreview
from consensus.state.commands.public_address import PublicAddressCommand
from consensus.state.commands.quotas import QuotaCommand, RemoveQuota, SetQuota
from consensus.state.commands.restores import RestoreCommand
from consensus.state.commands.scaling import Autoscale
from consensus.state.commands.services_and_plans import (
    BeginMaintenance,
    CommitPlan,
    EndMaintenance,
    Eviction,
    Move,
    PauseService,
    PromoteService,
    PutServices,
    RemoveService,
    RestartService,
    ResumeService,
    RollbackService,
    RolloutUpdate,
    ScaleService,
    ServiceCommand,
    SpecEntry,
    StartService,
    StopService,
)
from consensus.state.commands.shared_domains import DomainCommand, ShareDomain, UnshareDomain
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptRevisions
from consensus.state.commands.sso import SsoCommand
from consensus.state.commands.updates import UpdateCommand
from consensus.state.commands.volume_transfers import CleanupCommand, FileStandbyCommand, MoveCommand
from consensus.state.commands.volumes import (
    AcceptEmptyVolumes,
    ConfirmVolume,
    ReportMissingVolume,
    Reservation,
    ReserveVolumes,
    VolumeCommand,
)
from orca.errors import UNREADABLE, InvalidRequestError, PeerProtocolError

Command = (
    ServiceCommand
    | BeginDeploy
    | CommitPlan
    | Autoscale
    | PinImage
    | FollowingCommand
    | AddCredentialKey
    | EncryptRevisions
    | ClaimSubnet
    | SetTunnel
    | NodeCommand
    | TokenCommand
    | SsoCommand
    | AuthorityCommand
    | SecretCommand
    | WebhookCommand
    | LockCommand
    | QuotaCommand
    | DomainCommand
    | PublicAddressCommand
    | AlertCommand
    | NotificationCommand
    | OrderCommand
    | BackupCommand
    | VolumeCommand
    | PostgresCommand
    | FailoverCommand
    | RestoreCommand
    | UpdateCommand
    | ExpirePreview
    | MoveCommand
    | FileStandbyCommand
    | CleanupCommand
    | LeaseCommand
    | ClusterCommand
    | AuditCommand
)

_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)
_encoder = msgspec.msgpack.Encoder()


def encode_command(command: Command) -> bytes:
    """Encode `command` as the payload of a log entry.

    Raises InvalidRequestError if a value has the wrong type, because no node could read the log past such an entry.
    """
    try:
        payload = _encoder.encode(command)
        _decoder.decode(payload)
    except (msgspec.MsgspecError, UnicodeError, OverflowError, TypeError) as error:
        raise InvalidRequestError(f"cannot encode the change for the Raft log: {error}") from error
    return payload


def decode_command(payload: bytes) -> Command:
    """Decode the command in `payload`.

    Raises PeerProtocolError if this release does not know it. The node must then stop applying rather than skip a
    command that others apply.
    """
    try:
        command = _decoder.decode(payload)
    except UNREADABLE as error:
        raise PeerProtocolError(
            f"the Raft log contains a command that this release does not know ({error}); update this node"
        ) from error
    if isinstance(command, RaiseSchema) and command.to > base.SCHEMA:
        raise PeerProtocolError(
            f"the cluster is upgrading to schema {command.to}, but this release supports {base.SCHEMA}; update "
            "this node"
        )
    return command


__all__ = [
    "AcceptEmptyVolumes",
    "AcknowledgeAlerts",
    "AcquireLease",
    "AcquireLock",
    "AdjustCopies",
    "AdmitNode",
    "AlertCommand",
    "AuditCommand",
    "AuthorityCommand",
    "Autoscale",
    "BackupCommand",
    "BeginEpoch",
    "BeginMaintenance",
    "Change",
    "ChangeSettings",
    "ClaimBackup",
    "ClaimNotices",
    "ClaimNotifications",
    "ClaimOrder",
    "ClaimSubnet",
    "CleanupCommand",
    "ClusterCommand",
    "Command",
    "CommandStruct",
    "CommitPlan",
    "ConfirmVolume",
    "CordonNode",
    "CreateApiToken",
    "CreateJoinToken",
    "CreateWebhook",
    "DeleteSecrets",
    "DomainCommand",
    "DrainNode",
    "DropAuthority",
    "DropDataKey",
    "DropOrders",
    "Duty",
    "EncryptedEntry",
    "EndMaintenance",
    "EndSilence",
    "Eviction",
    "ExpireLeases",
    "FileStandbyCommand",
    "GroupCommand",
    "IssuedCertificate",
    "LabelNode",
    "LeaseCommand",
    "LeaseRef",
    "LeaveNode",
    "LockCommand",
    "Move",
    "MoveCommand",
    "MoveSecret",
    "NodeCommand",
    "NoticeCommand",
    "NoticeEntry",
    "NotificationCommand",
    "NotificationEntry",
    "OrderCommand",
    "OrderNow",
    "PauseService",
    "PinImage",
    "PlanBackups",
    "PromoteService",
    "PutAuthority",
    "PutChannel",
    "PutCustomRules",
    "PutDataKey",
    "PutIngressAuthority",
    "PutIssuer",
    "PutOwnRules",
    "PutSecrets",
    "PutServices",
    "QuotaCommand",
    "RaiseSchema",
    "RecordAuditEvent",
    "RecordCertificate",
    "RecordDeed",
    "RedeemJoinToken",
    "ReencryptSecrets",
    "ReleaseLeases",
    "ReleaseLock",
    "RemoveChannel",
    "RemoveCustomRules",
    "RemoveNode",
    "RemoveOwnRules",
    "RemoveQuota",
    "RemoveService",
    "RemoveWebhook",
    "RenewLeases",
    "ReportMissingVolume",
    "ResealSecrets",
    "Reservation",
    "ReserveVolumes",
    "ResolveAlerts",
    "RestartService",
    "ResumeService",
    "RevokeApiToken",
    "RevokeJoinToken",
    "RollbackService",
    "RolloutUpdate",
    "ScaleService",
    "SealedEntry",
    "SecretCommand",
    "ServiceCommand",
    "SetQuota",
    "SetSigningAuthority",
    "SetTunnel",
    "SettleBackup",
    "SettleNotices",
    "SettleNotifications",
    "SettleOrder",
    "SettleWebhook",
    "ShareDomain",
    "SignBy",
    "SilenceAlerts",
    "SpecEntry",
    "StartService",
    "StopService",
    "SystemCommand",
    "TokenCommand",
    "UndrainNode",
    "UnshareDomain",
    "VolumeCommand",
    "WebhookCommand",
    "WrapDataKey",
    "decode_command",
    "encode_command",
]
