"""Hypothesis strategies for commands, including invalid ones. Few names are used so that commands interact."""

import hashlib
import math

import msgspec
from hypothesis import strategies as st

from consensus.state.cluster import CertificateRecord
from consensus.state.commands import (
    AcceptEmptyVolumes,
    AcknowledgeAlerts,
    AcquireLease,
    AcquireLock,
    AdmitNode,
    Autoscale,
    BeginEpoch,
    BeginMaintenance,
    ChangeSettings,
    ClaimBackup,
    ClaimNotifications,
    ClaimOrder,
    ClaimSubnet,
    Command,
    CommitPlan,
    ConfirmVolume,
    CordonNode,
    CreateApiToken,
    CreateJoinToken,
    CreateWebhook,
    DeleteSecrets,
    DrainNode,
    DropAuthority,
    DropDataKey,
    DropOrders,
    EncryptedEntry,
    EndMaintenance,
    EndSilence,
    Eviction,
    ExpireLeases,
    IssuedCertificate,
    LabelNode,
    LeaseRef,
    LeaveNode,
    Move,
    MoveSecret,
    NotificationEntry,
    OrderNow,
    PauseService,
    PinImage,
    PlanBackups,
    PromoteService,
    PutAuthority,
    PutChannel,
    PutCustomRules,
    PutDataKey,
    PutIngressAuthority,
    PutIssuer,
    PutSecrets,
    PutServices,
    RaiseSchema,
    RecordAuditEvent,
    RecordCertificate,
    RedeemJoinToken,
    ReencryptSecrets,
    ReleaseLeases,
    ReleaseLock,
    RemoveChannel,
    RemoveCustomRules,
    RemoveNode,
    RemoveQuota,
    RemoveService,
    RemoveWebhook,
    RenewLeases,
    ReportMissingVolume,
    Reservation,
    ReserveVolumes,
    ResolveAlerts,
    RestartService,
    ResumeService,
    RevokeApiToken,
    RevokeJoinToken,
    RollbackService,
    RolloutUpdate,
    ScaleService,
    SetQuota,
    SetSigningAuthority,
    SettleBackup,
    SettleNotifications,
    SettleOrder,
    SettleWebhook,
    SetTunnel,
    ShareDomain,
    SilenceAlerts,
    SpecEntry,
    StartService,
    StopService,
    UndrainNode,
    UnshareDomain,
    WrapDataKey,
)
from consensus.state.commands.backups import (
    ClaimRepository,
    RecordRepositoryStatus,
    RecordRestoreProgress,
    SetBackupRepository,
)
from consensus.state.commands.credentials import EnableWebhook
from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.commands.failover import RecordSetAside, SwitchProject
from consensus.state.commands.following import RecordTags, SkipImages
from consensus.state.commands.postgres import ResetReplication, SwitchPrimary
from consensus.state.commands.previews import ExpirePreview, PreviewEntry
from consensus.state.commands.public_address import (
    AdoptDomain,
    PutFloatingIp,
    PutZone,
    RemoveFloatingIp,
    RemoveZone,
    ReportZone,
)
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData, ReportRestore, RestoreProject
from consensus.state.commands.services_and_plans import RemoveServices, RollbackProject
from consensus.state.commands.shared_domains import SetDashboardDomain
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptedRevision, EncryptRevisions
from consensus.state.commands.sso import PutSso, PutSsoRule, RemoveSso, RemoveSsoRule, RevokeSsoUser, SignIn
from consensus.state.commands.updates import BeginUpdate, ReportUpdate
from consensus.state.commands.volume_transfers import (
    BeginSwitch,
    CancelMove,
    ExtendFileStandby,
    FailMove,
    FinishMove,
    MoveVolume,
    PromoteFileStandby,
    RemoveFileStandby,
    RemoveVolume,
    ReportCleanup,
    ReportMoveProgress,
    ReportRefresh,
    SetFileStandby,
    SwitchOwner,
)
from consensus.state.commands.volumes import KeepWrittenFile, RecordVolumeBackup, ReportFileConflict
from consensus.state.queries.previews.specs import confined
from consensus.state.records.backup_repository import RepositorySettings, RepositoryStatus, RestoreProgress
from consensus.state.records.nodes import TunnelEndpoint
from consensus.state.records.previews import PreviewRecord
from consensus.state.records.volume_transfers import VolumeRef
from orca.model.access.roles_and_ca_states import ApiRole, NodeRole
from orca.model.access.sso import SsoRule, SsoSettings
from orca.model.alerts.custom_rules import OwnRule
from orca.model.events import Severity
from orca.model.ids import (
    ChannelName,
    LeaseEpoch,
    LeaseName,
    NodeId,
    ProjectName,
    RequestId,
    SecretId,
    SilenceId,
    StateRevision,
    TokenId,
    WebhookId,
)
from orca.model.images.pins import ImagePin
from orca.model.nodes.facts import NodeAddresses
from orca.model.nodes.rebalancing import Rebalancing
from orca.model.replicas.allocation import Allocation
from orca.model.restores.views import RestorePhase, SourceKind, VolumeSource
from orca.model.secrets.references import certificate_secret
from orca.model.services.views import RolloutState
from orca.model.spec.service import MountSpec
from orca.model.units import WallMs
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.state.spec_strategies import ENTRIES
from tests.unit.consensus.state.value_strategies import (
    ALLOCATION_IDS,
    ENDS,
    HASHES,
    NODES,
    REQUESTS,
    REVISIONS,
    SECRETS,
    SERVICES,
    TEXTS,
    TIMES,
    TOKENS,
    Drawn,
    few,
    mostly,
)

SAVERS = mostly(st.just(NodeId("n-1")), NodeId("n-2"))
WEBHOOKS = st.sampled_from(["h1", "h2"]).map(WebhookId)
AUTHORITIES = {hashlib.sha256(name).hexdigest(): name for name in (b"ca 1", b"ca 2", b"ca 3")}
CERTIFICATES = st.builds(
    CertificateRecord,
    serial=mostly(st.sampled_from(["1", "2"]), ""),
    fingerprint=st.just("f"),
    not_after_ms=TIMES,
    authority=st.sampled_from([*AUTHORITIES, ""]),
)
WRAP_KEYS = mostly(st.sampled_from([b"", b"x" * 32]), b"y" * 32, b"short")
WRAPPED = st.dictionaries(NODES, mostly(st.just(b"w"), b""), max_size=2)
KEYS = st.integers(0, 3)

ALLOCATIONS = st.builds(
    Allocation,
    id=ALLOCATION_IDS,
    service=SERVICES,
    revision=REVISIONS,
    template=st.sampled_from(["t", "u"]),
    slot=st.integers(0, 3),
    node=NODES,
)
ROLLOUTS = st.builds(
    RolloutUpdate,
    service=SERVICES,
    revision=REVISIONS,
    state=st.sampled_from(RolloutState),
    healthy=st.integers(0, 3),
    deadline_at_ms=TIMES,
)
SEALED = st.builds(
    EncryptedEntry,
    secret=SECRETS,
    key_version=KEYS,
    ciphertext=mostly(st.sampled_from([bytes(40), bytes(41)]), b"clear"),
    expected=st.one_of(st.none(), st.integers(0, 20).map(StateRevision)),
)
LEASES = mostly(st.sampled_from(["a", "b"]), "").map(LeaseName)
REFS = st.builds(LeaseRef, lease=LEASES, epoch=st.integers(0, 30).map(LeaseEpoch))
CLOCKS = mostly(st.integers(0, 5000), -1, 2**63)
STAMP: dict[str, Drawn] = {
    "request_id": REQUESTS, "at_ms": TIMES, "actor": st.sampled_from(["ann", ""]), "origin": TEXTS
}  # fmt: skip

OF_SERVICES: list[Drawn] = [
    st.builds(PutServices, entries=ENTRIES, prune_projects=st.sampled_from([(), (ProjectName("default"),)]), **STAMP),
    st.builds(ScaleService, service=SERVICES, replicas=mostly(st.integers(0, 4), -1, 2**62), **STAMP),
    st.builds(StopService, service=SERVICES, **STAMP),
    st.builds(StartService, service=SERVICES, **STAMP),
    st.builds(RestartService, service=SERVICES, template=st.sampled_from(["t+1", "t+2"]), **STAMP),
    st.builds(PromoteService, service=SERVICES, **STAMP),
    st.builds(PauseService, service=SERVICES, **STAMP),
    st.builds(ResumeService, service=SERVICES, **STAMP),
    st.builds(BeginMaintenance, service=SERVICES, message=TEXTS, **STAMP)
    | st.builds(EndMaintenance, service=SERVICES, **STAMP),
    st.builds(RollbackService, service=SERVICES, to=REVISIONS, **STAMP)
    | st.builds(RollbackProject, project=SERVICES.map(lambda name: name.partition("/")[0]), release=REVISIONS, **STAMP),
    st.builds(RemoveService, service=SERVICES, **STAMP)
    | st.builds(
        RemoveServices,
        services=st.lists(SERVICES, max_size=2).map(tuple),
        project=st.none() | SERVICES.map(lambda one: one.partition("/")[0]),
        plain_volumes=st.booleans(),
        deletes_preview=st.booleans(),
        **STAMP,
    ),
    st.builds(
        ClaimSubnet,
        node=NODES,
        subnet=st.sampled_from(["10.48.0.0/20", "10.48.0.0/16", "10.49.0.0/20", "x"]),
        at_ms=TIMES,
    ),
    st.builds(
        SetTunnel,
        node=NODES,
        tunnel=st.none()
        | st.builds(
            TunnelEndpoint,
            host=st.sampled_from(["192.0.2.1", "x"]),
            port=st.sampled_from([0, 6882]),
            public_key=st.sampled_from(["", "A" * 43 + "="]),
        ),
        at_ms=TIMES,
    ),
    st.builds(
        PinImage,
        service=SERVICES,
        template=st.sampled_from(["t", "u"]),
        pin=st.builds(ImagePin, digest=TEXTS, volumes=st.sampled_from(((), ("/data",)))),
        at_ms=TIMES,
    ),
    st.builds(AddCredentialKey, version=st.integers(0, 2), ciphertext=st.sampled_from([b"", bytes(60)]), at_ms=TIMES),
    st.builds(
        EncryptRevisions,
        service=SERVICES,
        revisions=st.tuples(
            st.builds(
                EncryptedRevision,
                revision=st.integers(1, 3),
                created_at_ms=TIMES,
                template=TEXTS,
                spec=st.just(make_spec("web", "i:1")),
            )
        ),
        at_ms=TIMES,
    ),
    st.builds(
        Autoscale,
        service=SERVICES,
        before=st.integers(0, 3),
        replicas=mostly(st.integers(0, 4), -1, 2**62),
        wanted=st.integers(0, 9),
        reason=TEXTS,
        limit=TEXTS,
        was_limited=st.booleans(),
        at_ms=TIMES,
    ),
    st.builds(
        CommitPlan,
        base=st.integers(0, 30).map(StateRevision),
        at_ms=TIMES,
        placements=few(ALLOCATIONS),
        stops=few(ALLOCATION_IDS),
        forgets=few(ALLOCATION_IDS),
        rollouts=few(ROLLOUTS),
        evictions=few(st.builds(Eviction, allocation=ALLOCATION_IDS, service=SERVICES)),
        moves=few(st.builds(Move, allocation=ALLOCATION_IDS, node=NODES)),
        is_balanced=st.booleans(),
    ),
]
OF_NODES: list[Drawn] = [
    st.builds(
        AdmitNode,
        node=NODES,
        name=mostly(st.sampled_from(["a", "b", "c"]), ""),
        at_ms=TIMES,
        request_id=st.one_of(st.none(), REQUESTS),
        key=st.sampled_from(["", "k1", "k2"]),
        wrap_key=WRAP_KEYS,
        certificate=st.one_of(st.none(), CERTIFICATES),
        schema=mostly(st.just(1), -1, 0, 3),
    ),
    st.builds(
        RedeemJoinToken,
        token=TOKENS,
        secret_hash=HASHES,
        node=NODES,
        name=st.sampled_from(["a", "b", "c"]),
        key=mostly(st.just("k1"), "k2", ""),
        addresses=st.builds(NodeAddresses, mesh=TEXTS),
        certificate=CERTIFICATES,
        schema=mostly(st.just(1), -1, 0, 3),
        wrap_key=WRAP_KEYS,
        **STAMP,
    ),
    st.builds(RecordCertificate, node=NODES, certificate=CERTIFICATES, retires_others=st.booleans(), **STAMP),
    st.builds(LabelNode, node=NODES, labels=st.dictionaries(TEXTS, TEXTS, max_size=2), remove=few(TEXTS), **STAMP),
    st.builds(CordonNode, node=NODES, reason=TEXTS, **STAMP),
    st.builds(DrainNode, node=NODES, deadline_at_ms=st.one_of(st.none(), TIMES), with_volumes=st.booleans(), **STAMP),
    st.builds(UndrainNode, node=NODES, **STAMP),
    st.builds(LeaveNode, node=NODES, is_forced=st.booleans(), **STAMP),
    st.builds(RemoveNode, node=NODES, is_forced=st.booleans(), **STAMP),
]
OF_TRUST: list[Drawn] = [
    st.builds(
        CreateJoinToken,
        token=TOKENS,
        secret_hash=HASHES,
        expires_at_ms=ENDS,
        uses=st.integers(0, 3),
        role=st.sampled_from(NodeRole),
        **STAMP,
    ),
    st.builds(RevokeJoinToken, token=TOKENS, **STAMP),
    st.builds(
        CreateApiToken,
        token=TOKENS,
        name=TEXTS,
        secret_hash=HASHES,
        role=st.sampled_from(ApiRole),
        projects=few(TEXTS.map(ProjectName)),
        expires_at_ms=st.one_of(st.none(), ENDS),
        **STAMP,
    ),
    st.builds(RevokeApiToken, token=TOKENS, **STAMP),
    st.builds(
        RecordAuditEvent,
        action=st.sampled_from(("exec", "")),
        result=st.sampled_from(("ok", "forbidden")),
        count=st.integers(0, 2),
        **STAMP,
    ),
    st.sampled_from(sorted(AUTHORITIES)).flatmap(
        lambda authority: st.builds(
            PutAuthority,
            authority=mostly(st.just(authority), "other"),
            certificate=st.just(AUTHORITIES[authority]),
            sealed_key=mostly(st.just(bytes(40)), b"clear"),
            key_version=KEYS,
            **STAMP,
        )
    ),
    st.sampled_from(sorted(AUTHORITIES)).flatmap(
        lambda authority: st.builds(
            PutIngressAuthority,
            authority=mostly(st.just(authority), "other"),
            certificate=st.just(AUTHORITIES[authority]),
            sealed_key=mostly(st.just(bytes(40)), b"clear"),
            key_version=KEYS,
            **STAMP,
        )
    ),
    st.builds(SetSigningAuthority, authority=st.sampled_from(sorted(AUTHORITIES)), **STAMP),
    st.builds(DropAuthority, authority=st.sampled_from(sorted(AUTHORITIES)), is_forced=st.booleans(), **STAMP),
    st.builds(PutDataKey, version=KEYS, wrapped=WRAPPED, **STAMP),
    st.builds(WrapDataKey, version=KEYS, wrapped=WRAPPED, unwrap=few(NODES), **STAMP),
    st.builds(DropDataKey, version=KEYS, **STAMP),
    st.builds(PutSecrets, entries=few(SEALED), **STAMP),
    st.builds(ReencryptSecrets, entries=few(SEALED), **STAMP),
    st.builds(MoveSecret, entry=SEALED, **STAMP),
    st.builds(DeleteSecrets, secrets=few(SECRETS), **STAMP),
    st.builds(
        CreateWebhook,
        webhook=WEBHOOKS,
        project=st.just(ProjectName("shop")),
        repository=TEXTS,
        branch=st.just("main"),
        domain=st.just("example.com"),
        secret=SECRETS,
        credentials=st.one_of(st.none(), SECRETS),
        projects=st.sampled_from([(), (ProjectName("shop"),)]),
        **STAMP,
    ),
    st.builds(SettleWebhook, webhook=WEBHOOKS, commit=TEXTS, **STAMP),
    st.builds(SettleWebhook, webhook=WEBHOOKS, commit=TEXTS, error=TEXTS, warnings=few(TEXTS), **STAMP),
    st.builds(EnableWebhook, webhook=WEBHOOKS, projects=few(TEXTS), **STAMP),
    st.builds(RemoveWebhook, webhook=WEBHOOKS, **STAMP),
]
ALERTS = few(mostly(st.sampled_from(["crash-loop:default/web", "node-failed:b"]), "", "x" * 1001))
SILENCES = mostly(st.sampled_from(["q1", "q2"]), "").map(SilenceId)
CHANNELS = mostly(st.sampled_from(["ops", "web"]), "", "a b").map(ChannelName)
OWN_RULES = st.builds(
    OwnRule,
    name=mostly(st.sampled_from(["busy", "cold"]), "", "A b"),
    metric=mostly(st.just("cpu_milli"), ""),
    limit=mostly(st.just(5.0), math.inf),
    clear=mostly(st.just(4.0), 6.0),
)
OF_ALERTS: list[Drawn] = [
    st.builds(AcknowledgeAlerts, alerts=ALERTS, reason=TEXTS, ends_at_ms=st.one_of(st.none(), ENDS), **STAMP),
    st.builds(ResolveAlerts, alerts=ALERTS, reason=TEXTS, **STAMP),
    st.builds(
        SilenceAlerts,
        silence=SILENCES,
        ends_at_ms=ENDS,
        reason=TEXTS,
        service=st.one_of(st.none(), SERVICES),
        node=st.one_of(st.none(), NODES),
        rule=st.sampled_from(["", "crash-loop"]),
        **STAMP,
    ),
    st.builds(EndSilence, silence=SILENCES, **STAMP),
    st.builds(PutCustomRules, rules=few(OWN_RULES), **STAMP),
    st.builds(RemoveCustomRules, names=few(st.sampled_from(["busy", "cold"])), **STAMP),
    st.builds(PutChannel, channel=CHANNELS, secret=SECRETS, **STAMP),
    st.builds(RemoveChannel, channel=CHANNELS, **STAMP),
    st.builds(
        ClaimNotifications,
        channel=CHANNELS,
        node=NODES,
        entries=few(
            st.builds(
                NotificationEntry,
                alert=st.sampled_from(["a", "b", ""]),
                is_firing=st.booleans(),
                severity=st.sampled_from(Severity),
                since_ms=TIMES,
            )
        ),
        at_ms=TIMES,
    ),
    st.builds(SettleNotifications, channel=CHANNELS, node=NODES, alerts=few(st.sampled_from(["a", "b"])), at_ms=TIMES),
]
PROJECTS = st.sampled_from(["other", "shop", "default"]).map(ProjectName)
ISSUERS = mostly(st.just("https://id.test"), "https://other.test")
SSO_GROUPS = st.sampled_from(("group:a", "group:b"))
DOMAINS = mostly(st.sampled_from(["shop.example", "www.example"]), "")
OF_ORDERS: list[Drawn] = [
    st.builds(
        PutIssuer,
        directory=mostly(st.sampled_from(["https://ca.example", "https://other.example"]), ""),
        binding_secret=st.one_of(st.none(), SECRETS),
        **STAMP,
    ),
    st.builds(OrderNow, domain=DOMAINS, **STAMP),
    st.builds(PlanBackups, node=SAVERS, every_ms=mostly(st.just(60_000), 0, 2**60), at_ms=mostly(st.just(0), 5)),
    st.builds(ClaimBackup, node=SAVERS, began_ms=TIMES, volume=st.sampled_from(["", "default/data@n-1"]), at_ms=TIMES),
    st.builds(
        SettleBackup,
        node=SAVERS,
        place=mostly(st.just("/backups/a"), ""),
        size_bytes=st.integers(-1, 9),
        failure=st.sampled_from(["", "", "no room"]),
        at_ms=TIMES,
    ),
    st.builds(ClaimOrder, domain=DOMAINS, node=NODES, at_ms=TIMES),
    st.builds(SettleOrder, domain=DOMAINS, node=NODES, next_at_ms=TIMES, failure=TEXTS, at_ms=TIMES),
    st.builds(
        SettleOrder,
        domain=st.just("shop.example"),
        node=NODES,
        next_at_ms=TIMES,
        issued=st.builds(
            IssuedCertificate,
            sealed=st.builds(
                EncryptedEntry,
                secret=mostly(st.just(certificate_secret("shop.example")), SecretId("shop/db")),
                key_version=KEYS,
                ciphertext=st.just(bytes(40)),
            ),
            issuer=TEXTS,
            until_ms=TIMES,
        ),
        at_ms=TIMES,
    ),
    st.builds(DropOrders, domains=few(DOMAINS), at_ms=TIMES),
]
OF_GROUP: list[Drawn] = [
    st.builds(BeginDeploy, at_ms=TIMES),
    st.builds(
        AcquireLock,
        projects=few(st.sampled_from(["other", "shop", "other", "shop", "default", ""]).map(ProjectName)),
        note=TEXTS,
        expires_at_ms=st.one_of(st.none(), TIMES),
        **STAMP,
    ),
    st.builds(
        ReleaseLock,
        project=PROJECTS,
        lock=st.sampled_from(["", "", "r1"]),
        **STAMP,
    ),
    st.builds(
        SetQuota,
        project=PROJECTS,
        cpu_milli=st.one_of(st.just(msgspec.UNSET), st.none(), st.integers(-1, 3000)),
        copies=st.one_of(st.just(msgspec.UNSET), st.none(), st.integers(-1, 8)),
        **STAMP,
    ),
    st.builds(RemoveQuota, project=PROJECTS, **STAMP),
    st.builds(PutZone, zone=DOMAINS, ttl_s=st.just(10), key_version=st.just(1), ciphertext=st.just(bytes(40)), **STAMP),
    st.builds(
        PutSso,
        settings=st.builds(SsoSettings, issuer=ISSUERS, client_id=st.just("orca")),
        key_version=st.just(1),
        ciphertext=st.just(bytes(40)),
        **STAMP,
    ),
    st.builds(RemoveSso, **STAMP),
    st.builds(PutSsoRule, rule=st.builds(SsoRule, principal=SSO_GROUPS, projects=few(PROJECTS)), **STAMP),
    st.builds(RemoveSsoRule, principal=SSO_GROUPS, **STAMP),
    st.builds(
        SignIn,
        issuer=ISSUERS,
        subject=st.sampled_from(["", "1", "2"]),
        user=TEXTS,
        principals=few(SSO_GROUPS),
        token=TOKENS,
        secret_hash=HASHES,
        **STAMP,
    ),
    st.builds(RevokeSsoUser, user=TEXTS, ends_all=st.booleans(), **STAMP),
    st.builds(RemoveZone, zone=DOMAINS, **STAMP),
    st.builds(AdoptDomain, pattern=DOMAINS, **STAMP),
    st.builds(ReportZone, zone=DOMAINS, version=st.integers(0, 30), failure=TEXTS, at_ms=TIMES),
    st.builds(PutFloatingIp, floating_ip=mostly(st.just("192.0.2.1"), ""), **STAMP),
    st.builds(RemoveFloatingIp, floating_ip=mostly(st.just("192.0.2.1"), ""), **STAMP),
    st.builds(SetDashboardDomain, dashboard_domain=mostly(st.just("orca.test"), "", "a.test"), **STAMP),
    st.builds(ShareDomain, pattern=mostly(st.just("a.test"), "", "*"), projects=few(PROJECTS), **STAMP),
    st.builds(UnshareDomain, pattern=mostly(st.just("a.test"), "", "*"), projects=few(PROJECTS), **STAMP),
    st.builds(
        AcquireLease,
        lease=LEASES,
        node=NODES,
        holder=mostly(st.sampled_from(["x", "y"]), ""),
        ttl_ms=mostly(st.sampled_from([1000, 2000]), 0, 2**63),
        clock_ms=CLOCKS,
        at_ms=TIMES,
    ),
    st.builds(RenewLeases, node=NODES, leases=few(REFS), clock_ms=CLOCKS, at_ms=TIMES),
    st.builds(ReleaseLeases, node=NODES, leases=few(REFS), at_ms=TIMES),
    st.builds(ExpireLeases, leases=few(REFS), clock_ms=CLOCKS, at_ms=TIMES),
    st.builds(
        ChangeSettings,
        name=st.one_of(st.just(msgspec.UNSET), TEXTS),
        voters=st.one_of(st.just(msgspec.UNSET), st.none(), st.integers(-1, 9)),
        gossip_key_version=st.one_of(st.just(msgspec.UNSET), st.integers(-1, 3)),
        gossip_key_removals=st.one_of(st.just(msgspec.UNSET), st.integers(-1, 2)),
        rebalancing=st.one_of(st.just(msgspec.UNSET), st.sampled_from(Rebalancing)),
        backup_recipient=st.one_of(st.just(msgspec.UNSET), st.sampled_from(["", "age1", "age1xyz"])),
        **STAMP,
    ),
    # To the newest at most: a release stops reading at what is above.
    st.builds(RaiseSchema, to=st.integers(-1, 1), **STAMP),
    st.builds(BeginEpoch, epoch=st.sampled_from([-1, 0, 1, 2, 2**40]), **STAMP),
]

VOLUMES = mostly(st.just("default/data"), "default/other")
SOURCES = st.builds(VolumeSource, volume=VOLUMES, origin=VOLUMES, kind=st.sampled_from(SourceKind), at_ms=TIMES)
RESERVATIONS = few(st.builds(Reservation, volume=VOLUMES, path=TEXTS, nodes=few(NODES), engine_name=st.none() | TEXTS))
OF_VOLUMES: list[Drawn] = [
    st.builds(ReserveVolumes, reservations=RESERVATIONS, at_ms=TIMES),
    st.builds(ConfirmVolume, volume=VOLUMES, node=NODES, fingerprint=TEXTS, replaces=st.none() | NODES, at_ms=TIMES),
    st.builds(ReportMissingVolume, volume=VOLUMES, allocation=ALLOCATION_IDS, at_ms=TIMES),
    st.builds(SwitchPrimary, service=SERVICES, node=NODES, **STAMP),
    st.builds(ResetReplication, service=SERVICES, node=NODES, **STAMP),
    st.builds(RestoreProject, project=PROJECTS, sources=st.lists(SOURCES, max_size=2).map(tuple), **STAMP),
    st.builds(CancelRestore, project=PROJECTS, **STAMP),
    st.builds(
        PutServices,
        entries=st.just(
            (SpecEntry(spec=confined(make_spec(project="copy"), PreviewRecord(source="default")), template="t"),)
        ),
        copy=st.builds(
            PreviewEntry,
            project=mostly(st.just("copy"), "default"),
            source=PROJECTS,
            expires_at_ms=st.none() | TIMES,
            sources=st.sampled_from([None, ()]),
        ),
        **STAMP,
    ),
    st.builds(ExpirePreview, project=st.just("copy"), removal=mostly(st.just("r"), "../x"), at_ms=TIMES),
    st.builds(RecordTags, project=PROJECTS, tags=st.just({}), setback=TEXTS, at_ms=TIMES),
    st.builds(SkipImages, project=PROJECTS, **STAMP),
    st.builds(
        BeginUpdate,
        project=st.just("default"),
        release=st.builds(PutServices, entries=ENTRIES, **STAMP),
        preview=mostly(st.just("default--update-1"), "other"),
        check=st.just(("/",)),
        downtime_s=st.just(300.0),
        has_data=st.booleans(),
        **STAMP,
    ),
    st.builds(ReportUpdate, project=PROJECTS, update=st.just("r"), phase=st.sampled_from(UpdatePhase), at_ms=TIMES),
    st.builds(ForgetReplacedData, project=PROJECTS, **STAMP),
    st.builds(
        ReportRestore,
        project=PROJECTS,
        restore=st.just("r"),
        phase=st.sampled_from(RestorePhase),
        finished=st.lists(VOLUMES, max_size=2).map(tuple),
        at_ms=TIMES,
    ),
    st.builds(SwitchProject, project=PROJECTS, node=NODES, accepts_loss=st.booleans(), **STAMP),
    st.builds(
        RecordSetAside,
        node=NODES,
        transfer=mostly(st.just("aside"), "no name"),
        volume=st.builds(VolumeRef, id=VOLUMES),
        place=mostly(st.just("/pool/aside"), ""),
        at_ms=TIMES,
    ),
    st.builds(AcceptEmptyVolumes, service=SERVICES, reservations=RESERVATIONS, **STAMP),
    st.builds(
        SetBackupRepository, runner=SAVERS, settings=mostly(st.just(RepositorySettings(url="/r")), None), **STAMP
    ),
    st.builds(ClaimRepository, runner=SAVERS, previous=SAVERS, since_ms=st.just(1), at_ms=TIMES),
    st.builds(
        RecordRepositoryStatus, runner=SAVERS, status=st.just(RepositoryStatus()), since_ms=st.just(1), at_ms=TIMES
    ),
    st.builds(
        RecordRestoreProgress,
        runner=SAVERS,
        progress=mostly(st.none(), RestoreProgress()),
        since_ms=st.just(1),
        at_ms=TIMES,
    ),
    st.builds(RecordVolumeBackup, volume=VOLUMES, at_ms=TIMES),
    st.builds(KeepWrittenFile, project=st.just("default"), path=st.just("/srv/a"), node=NODES, at_ms=TIMES),
    st.builds(
        ReportFileConflict, revisions=st.dictionaries(SERVICES, st.integers(1, 4)), message=st.just("x"), at_ms=TIMES
    ),
]
TRANSFERS = mostly(st.integers(0, 9).map("t{}".format), "", "../x")
FAILURES = mostly(st.sampled_from(["", "", "no space"]), "x" * 5000)
OF_TRANSFERS: list[Drawn] = [
    st.builds(MoveVolume, volume=VOLUMES, move=TRANSFERS, source=NODES, target=NODES, **STAMP),
    st.builds(CancelMove, volume=VOLUMES, move=TRANSFERS, **STAMP),
    st.builds(
        SetFileStandby,
        volume=VOLUMES,
        standby=TRANSFERS,
        source=NODES,
        target=NODES,
        interval_ms=mostly(st.just(60_000), 0, 2**62),
        pause_max_ms=mostly(st.just(1_000), 0, 2**62),
        **STAMP,
    ),
    st.builds(RemoveFileStandby, volume=VOLUMES, standby=TRANSFERS, **STAMP),
    st.builds(PromoteFileStandby, volume=VOLUMES, standby=TRANSFERS, move=TRANSFERS, **STAMP),
    st.builds(
        RemoveVolume,
        volume=st.sampled_from(["default/data", "default/other"]),
        removal=TRANSFERS,
        nodes=few(NODES),
        is_set_aside=st.booleans(),
        **STAMP,
    ),
    st.builds(ReportMoveProgress, move=TRANSFERS, copied_bytes=CLOCKS, total_bytes=CLOCKS, at_ms=TIMES),
    st.builds(BeginSwitch, move=TRANSFERS, at_ms=TIMES),
    st.builds(
        SwitchOwner,
        move=TRANSFERS,
        fingerprints=st.dictionaries(VOLUMES, TEXTS, max_size=2),
        data_at_ms=st.none() | TIMES,
        finished=few(ALLOCATION_IDS),
        at_ms=TIMES,
    ),
    st.builds(FinishMove, move=TRANSFERS, is_proven=st.booleans(), at_ms=TIMES),
    st.builds(FailMove, move=TRANSFERS, failure=TEXTS, at_ms=TIMES),
    st.builds(ExtendFileStandby, standby=TRANSFERS, at_ms=TIMES),
    st.builds(
        ReportRefresh,
        standby=TRANSFERS,
        request=st.integers(0, 3),
        data_at_ms=mostly(TIMES, None),
        failure=FAILURES,
        at_ms=TIMES,
    ),
    st.builds(ReportCleanup, leftover=TEXTS, place=st.sampled_from(["", "/aside"]), failure=FAILURES, at_ms=TIMES),
]

STARTED: tuple[Command, ...] = (
    AdmitNode(node=NodeId("n-1"), name="a", key="k1", at_ms=WallMs(1)),
    AdmitNode(node=NodeId("n-2"), name="b", key="k1", at_ms=WallMs(1)),
    PutDataKey(request_id=RequestId("k"), at_ms=WallMs(1), actor="ann", version=1, wrapped={NodeId("n-1"): b"w"}),
    PutIssuer(request_id=RequestId("i"), at_ms=WallMs(1), actor="ann", directory="https://ca.example"),
    ClaimOrder(domain="shop.example", node=NodeId("n-1"), at_ms=WallMs(1)),
    PlanBackups(node=NodeId("n-1"), every_ms=60_000, at_ms=WallMs(1)),
    ClaimBackup(node=NodeId("n-1"), began_ms=WallMs(1), at_ms=WallMs(1)),
    CreateJoinToken(
        request_id=RequestId("j"),
        at_ms=WallMs(1),
        actor="ann",
        token=TokenId("t1"),
        secret_hash=b"h" * 32,
        expires_at_ms=WallMs(1000),
        uses=2,
    ),
    PutServices(
        request_id=RequestId("p"),
        at_ms=WallMs(1),
        actor="ann",
        entries=(SpecEntry(spec=make_spec("web", "i:1", mounts=(MountSpec("/d", source="data"),)), template="t"),),
    ),
)
"""What most clusters have: drawn commands have something to meet."""
UPGRADED: tuple[Command, ...] = (
    *STARTED,
    *(msgspec.structs.replace(one, schema=2) for one in STARTED if isinstance(one, AdmitNode)),
    RaiseSchema(request_id=RequestId("s"), at_ms=WallMs(1), actor="leader", to=2),
    PutDataKey(request_id="k2", at_ms=1, actor="ann", version=2, wrapped={"n-1": b"w"}),
    PutSecrets(
        request_id="u",
        at_ms=1,
        actor="ann",
        entries=(EncryptedEntry(secret="/url", key_version=2, ciphertext=bytes(40)),),
    ),
    SilenceAlerts(request_id="q", at_ms=1, actor="ann", silence="q1", ends_at_ms=60_000, reason="r", rule="crash-loop"),
    PutServices(
        request_id="p2",
        at_ms=1,
        actor="ann",
        entries=(SpecEntry(spec=make_spec("web", "i:2", mounts=(MountSpec("/d", source="data"),)), template="u"),),
    ),
    PutChannel(request_id="c", at_ms=1, actor="ann", channel="ops", secret="/url"),
    CreateWebhook(
        request_id="w",
        at_ms=1,
        actor="ann",
        webhook="h1",
        project="shop",
        repository="r",
        branch="main",
        domain="example.com",
        secret="/url",
    ),
)
"""An older cluster: it has more kinds of records for drawn commands to act on."""
COPYING: tuple[Command, ...] = (
    *UPGRADED,
    AdmitNode(node="n-3", name="c", key="k1", at_ms=1, schema=2),
    CommitPlan(
        base=len(UPGRADED) + 1,
        at_ms=1,
        placements=(Allocation(id="c0", service="default/web", revision=2, template="u", slot=0, node="n-1"),),
    ),
    SetFileStandby(
        request_id="b",
        at_ms=1,
        actor="ann",
        volume="default/data",
        standby="s",
        source="n-1",
        target="n-2",
        interval_ms=60_000,
        pause_max_ms=1_000,
    ),
    ReportRefresh(at_ms=1, standby="s", request=1, data_at_ms=1),
    MoveVolume(request_id="m", at_ms=1, actor="ann", volume="default/data", move="m", source="n-1", target="n-3"),
)
"""A cluster whose volume has a standby and is being moved."""

COMMANDS: st.SearchStrategy[Command] = st.one_of(
    st.one_of(OF_SERVICES),
    st.one_of(OF_NODES),
    st.one_of(OF_TRUST),
    st.one_of(OF_GROUP),
    st.one_of(OF_ALERTS),
    st.one_of(OF_ORDERS),
    st.one_of(OF_VOLUMES),
    st.one_of(OF_TRANSFERS),
)


def logs(size_max: int) -> st.SearchStrategy[list[Command]]:
    """A log of drawn commands, most of them on a cluster that has begun."""
    long = st.lists(COMMANDS, min_size=size_max * 2 // 3, max_size=size_max)
    return st.builds(
        lambda begin, rest: [*begin, *rest],
        mostly(st.sampled_from([STARTED, UPGRADED, COPYING]), ()),
        # hypothesis alone makes short lists, and failing ones shorter still.
        st.one_of(long, long, st.lists(COMMANDS, max_size=size_max)),
    )


def transfer_logs(size: int) -> st.SearchStrategy[list[Command]]:
    """A log mostly of transfers, so that they get through all their phases while nodes and replicas change."""
    kinds = [st.one_of(OF_SERVICES), st.one_of(OF_NODES), st.one_of(OF_VOLUMES), *OF_TRANSFERS]
    commands = st.sampled_from(kinds).flatmap(lambda kind: kind)
    return st.lists(commands, min_size=size, max_size=size).map(lambda rest: [*COPYING, *rest])
