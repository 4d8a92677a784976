"""The whole replicated state: its tables, a frozen view of them, and its invariants."""

from collections.abc import Iterable, Iterator
from ipaddress import IPv4Network
from itertools import islice, pairwise
from typing import Any

import msgspec

from consensus.postgres.group import PostgresGroup
from consensus.state.records.access import (
    ApiTokenRecord,
    AuditRecord,
    AuthorityRecord,
    JoinTokenRecord,
    Redemption,
    SsoUserRecord,
    WebhookRecord,
)
from consensus.state.records.acme_orders import IssuerRecord, OrderRecord
from consensus.state.records.alerts import (
    AlertMarkRecord,
    ChannelRecord,
    NotificationRecord,
    SilenceRecord,
    notification_key,
)
from consensus.state.records.backups import BackupsRecord
from consensus.state.records.cluster_settings import ClusterSettings
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.following import FollowedProject
from consensus.state.records.leases import LeaseRecord
from consensus.state.records.nodes import CertificateRecord, DrainRecord, NodeRecord, RevokedNode
from consensus.state.records.outcome import Outcome
from consensus.state.records.previews import PreviewRecord
from consensus.state.records.projects import DeployMark, LockRecord, QuotaRecord
from consensus.state.records.public_address import FloatingIpRecord, ZoneRecord
from consensus.state.records.restores import FormerService, ProjectRestore
from consensus.state.records.secrets import DataKeyRecord, SecretRecord
from consensus.state.records.services import ReleaseRecord, RemovedSpec, RevisionRecord, RolloutRecord, ServiceRecord
from consensus.state.records.updates import UpdateRecord
from consensus.state.records.volume_transfers import FileStandbyRecord, LeftoverRecord, MoveRecord
from consensus.state.records.volumes import DataSettings, VolumeRecord
from consensus.state.tables.allocations import AllocationTable
from consensus.state.tables.services import ServiceTable
from orca.model.access.roles_and_ca_states import AuthorityState
from orca.model.access.sso import SsoRule
from orca.model.alerts.custom_rules import OwnRule
from orca.model.ids import (
    AllocationId,
    ChannelName,
    LeaseName,
    LogIndex,
    NodeId,
    ProjectName,
    RequestId,
    SecretId,
    ServiceId,
    SilenceId,
    StateRevision,
    TokenId,
    WebhookId,
)
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.secrets.references import certificate_secret
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

REQUESTS_KEPT = 4_096
"""The number of outcomes kept for deduplicating retried requests."""
REQUEST_CHANGES_KEPT = 100_000
"""The total number of service changes in those outcomes; one large deploy can have thousands."""
TRIM_BATCH = 256
"""Tables are trimmed in batches, because finding a dict's first key slows down as keys are removed from the front."""
AUDIT_KEPT = 10_000
MARKS_KEPT = 2_000
"""The number of alerts whose acknowledgement or resolution is kept."""
REFUSALS_KEPT = 2_000
"""Denied requests that nodes report are kept separately, so that a flood of them cannot evict the audit log."""


class ClusterState(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    """The state built from the log. Only `apply` modifies it.

    `revision` is the index of the last command that changed something that users or nodes act on, which excludes the
    audit log, stored outcomes and lease renewals. `plan_revision` is the last that changed the scheduler's inputs;
    plans based on an earlier state are invalid. `epoch` counts forced new quorums. For `schema` see
    `consensus.state.schema`, and for the lease clock `clock_ms` see `consensus.state.handlers.leases`.
    `retired_subnets` are those of former nodes, oldest first, which a peer with a stale view may still route.
    """

    revision: StateRevision = StateRevision(0)
    plan_revision: StateRevision = StateRevision(0)
    schema: int = 1
    epoch: int = 0
    clock_ms: int = 0
    settings: ClusterSettings = ClusterSettings()
    ingress_authority: AuthorityRecord | None = None
    issuer: IssuerRecord | None = None
    backups: BackupsRecord | None = None
    services: dict[ServiceId, ServiceRecord] = {}
    removed: dict[ServiceId, RemovedSpec] = {}
    allocations: dict[AllocationId, Allocation] = msgspec.field(default_factory=AllocationTable)
    volumes: dict[str, VolumeRecord] = {}
    data_settings: dict[ServiceId, DataSettings] = {}
    volume_moves: dict[str, MoveRecord] = {}
    standbys: dict[str, FileStandbyRecord] = {}
    leftovers: dict[str, LeftoverRecord] = {}
    postgres: dict[ServiceId, PostgresGroup] = {}
    failover: dict[ProjectName, FailoverGroup] = {}
    restores: dict[ProjectName, ProjectRestore] = {}
    former_services: dict[ProjectName, tuple[FormerService, ...]] = {}
    project_copies: dict[ProjectName, PreviewRecord] = {}
    expired_copies: dict[ProjectName, WallMs] = {}
    independent_projects: dict[ProjectName, WallMs] = {}
    updates: dict[ProjectName, UpdateRecord] = {}
    followed: dict[ProjectName, FollowedProject] = {}
    nodes: dict[NodeId, NodeRecord] = {}
    revoked: dict[NodeId, RevokedNode] = {}
    retired_subnets: dict[str, NodeId] = {}
    join_tokens: dict[TokenId, JoinTokenRecord] = {}
    api_tokens: dict[TokenId, ApiTokenRecord] = {}
    sso_rules: dict[str, SsoRule] = {}
    sso_users: dict[str, SsoUserRecord] = {}
    former_sso_users: dict[str, SsoUserRecord] = {}
    authorities: dict[str, AuthorityRecord] = {}
    data_keys: dict[int, DataKeyRecord] = {}
    secrets: dict[SecretId, SecretRecord] = {}
    secret_versions: dict[str, SecretRecord] = {}
    webhooks: dict[WebhookId, WebhookRecord] = {}
    locks: dict[ProjectName, LockRecord] = {}
    deploy_marks: dict[str, DeployMark] = {}
    releases: dict[ProjectName, ReleaseRecord] = {}
    quotas: dict[ProjectName, QuotaRecord] = {}
    shared_domains: dict[str, tuple[ProjectName, ...]] = {}
    dns_zones: dict[str, ZoneRecord] = {}
    floating_ips: dict[str, FloatingIpRecord] = {}
    silences: dict[SilenceId, SilenceRecord] = {}
    alert_marks: dict[str, AlertMarkRecord] = {}
    own_rules: dict[str, OwnRule] = {}
    channels: dict[ChannelName, ChannelRecord] = {}
    notices: dict[str, NotificationRecord] = {}
    orders: dict[str, OrderRecord] = {}
    leases: dict[LeaseName, LeaseRecord] = {}
    audit: dict[LogIndex, AuditRecord] = {}
    refusals: dict[LogIndex, AuditRecord] = {}
    requests: dict[RequestId, Outcome] = {}
    request_changes: int = 0
    request_digests: dict[str, str] = {}

    def __post_init__(self) -> None:
        if not isinstance(self.services, ServiceTable):
            self.services = ServiceTable(self.services)
        if not isinstance(self.allocations, AllocationTable) and type(self) is ClusterState:
            self.allocations = AllocationTable(self.allocations)

    @property
    def service_table(self) -> ServiceTable:
        """`services`, with its indexes."""
        assert isinstance(self.services, ServiceTable), "the service table was replaced by a plain dict"
        return self.services

    @property
    def allocation_table(self) -> AllocationTable:
        """`allocations`, with its indexes by service and node. Not available on a frozen state."""
        assert isinstance(self.allocations, AllocationTable), "a frozen state has no allocation indexes"
        return self.allocations

    def freeze(self) -> FrozenState:
        """Return a point-in-time view of the state for another thread.

        It copies the tables and shares the immutable records, which takes a few milliseconds for 100,000 allocations.
        """
        fields: dict[str, Any] = {}
        for name in self.__struct_fields__:
            value = getattr(self, name)
            fields[name] = value.copy() if isinstance(value, dict) else value
        return FrozenState(**fields)

    def allocations_of(self, service: ServiceId) -> list[Allocation]:
        """Return the allocations of `service`, sorted by slot and then by revision."""
        found = self.allocation_table.of_service(service).values()
        return sorted(found, key=lambda one: (one.slot, one.revision, one.id))

    def spec_of(self, allocation: Allocation) -> ServiceSpec:
        """Return the spec that `allocation` was placed with, even if its service has been removed."""
        return self.revision_of(allocation).spec

    def revision_of(self, allocation: Allocation) -> RevisionRecord:
        """Return the revision that `allocation` runs, even if its service has been removed."""
        record = self.services.get(allocation.service)
        found = record.find(allocation.revision) if record is not None else None
        if found is not None:
            return found
        removed = self.removed.get(allocation.service)
        kept = () if removed is None else removed.revisions
        for revision in kept:
            if revision.revision == allocation.revision and revision.template == allocation.template:
                return revision
        raise AssertionError(f"allocation {allocation.id} of {allocation.service} has no spec")

    def data_settings_of(self, service: ServiceId) -> DataSettings:
        """Return the data settings of a present or a removed service, or empty ones."""
        return self.data_settings.get(service) or DataSettings()

    def retained_revisions(self, present: Iterable[ServiceRecord] | None = None) -> Iterator[RevisionRecord]:
        """Yield every revision that runs or may run again, each service's newest first.

        Of the services that still exist, only those in `present` count, if it is given.
        """
        former = (service for services in self.former_services.values() for service in services)
        for services in (self.services.values() if present is None else present, self.removed.values(), former):
            for service in services:
                yield from reversed(service.revisions)
        for update in self.updates.values():
            yield from update.pending_revisions

    @property
    def known_backups(self) -> BackupsRecord:
        """The scheduled backup record, or an empty one."""
        return self.backups or BackupsRecord()

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        assert self.plan_revision <= self.revision, "plan_revision is ahead of revision"
        self._check_services()
        self._check_transfers()
        self._check_alerts()
        self._check_nodes()
        self._check_trust()
        self._check_sso()
        self._check_secret_versions()
        assert all(one.name == name for name, one in self.dns_zones.items()), "a zone is stored under the wrong key"
        assert all(one.address == ip for ip, one in self.floating_ips.items()), "a floating IP has the wrong key"
        assert len(self.audit) <= AUDIT_KEPT + TRIM_BATCH, "audit log exceeds its limit"
        assert len(self.refusals) <= REFUSALS_KEPT + TRIM_BATCH, "denied request log exceeds its limit"
        for table in (self.audit, self.refusals):
            assert list(table) == sorted(table), "audit log is out of order"
        assert len(self.requests) <= REQUESTS_KEPT + TRIM_BATCH, "request table exceeds its limit"
        counted = sum(len(outcome.changes) for outcome in self.requests.values())
        assert self.request_changes == counted, f"request_changes is {self.request_changes}, but counted {counted}"

    def _check_services(self) -> None:
        self.service_table.check_invariants()
        self.allocation_table.check_invariants()
        for service, record in self.services.items():
            assert record.id == service, f"{service} is stored under the wrong key"
            numbers = [one.revision for one in record.revisions]
            assert numbers == sorted(set(numbers)), f"{service}: revisions {numbers} are not increasing"
            assert record.rollout.revision == record.current.revision, (
                f"{service}: rollout is not for the current revision"
            )
            scale, replicas = record.spec.scale, record.spec.replicas
            assert scale is None or scale.copies_min <= replicas <= scale.copies_max, f"{service}: {replicas} replicas"
        for name, allocation in self.allocations.items():
            assert allocation.id == name, f"{name} is stored under the wrong key"
            is_wanted = allocation.desired is DesiredStatus.RUNNING
            assert not is_wanted or allocation.service in self.services, (
                f"{name}: running allocation of a removed service"
            )
            assert allocation.node not in self.revoked, f"{name} is on the removed node {allocation.node}"
            self.spec_of(allocation)
        for volume, kept in self.volumes.items():
            assert kept.id == volume, f"volume {volume} is stored under the wrong key"
            intact = (home.node for home in kept.homes if home.node not in kept.lost)
            assert all(node not in self.revoked for node in intact), f"{volume} is on a removed node"
        for service, removed in self.removed.items():
            assert removed.service == service, f"removed {service} is stored under the wrong key"
        for project, lock in self.locks.items():
            assert lock.project == project, f"lock of {project} is stored under the wrong key"
        for project, quota in self.quotas.items():
            assert quota.project == project, f"quota of {project} is stored under the wrong key"
        for domain, projects in self.shared_domains.items():
            assert projects, f"{domain} is shared with no project"
        for hook in self.webhooks.values():
            assert hook.secret in self.secrets, f"webhook {hook.id} has no secret"

    def _check_transfers(self) -> None:
        for table in (self.volume_moves, self.standbys):
            for name, transfer in table.items():
                assert transfer.id == name, f"transfer {name} is stored under the wrong key"
                assert transfer.source != transfer.target, f"transfer {name} has one node"
        for service, group in self.postgres.items():
            assert group.primary in group.members, f"the primary of {service} is no member"
            assert group.synchronous.items() <= group.guarantors.items(), f"{service} has an unknown guarantor"
        for project, pool in self.failover.items():
            assert pool.project == project, f"the group of {project} is stored under the wrong key"
            assert pool.owner in pool.members, f"the owner of {project} is no member"
            assert {*pool.synchronous} <= {*pool.guarantors} <= {*pool.standbys}, f"{project} has an unknown guarantor"
        for key, leftover in self.leftovers.items():
            assert leftover.key == key, f"leftover {key} is stored under the wrong key"
            assert leftover.node in self.nodes, f"leftover {key} is on a removed node"
            record = self.volumes.get(leftover.volume.id)
            is_owner = record is not None and any(home.node == leftover.node for home in record.homes)
            assert not (is_owner and leftover.occupies_volume), f"leftover {key} would destroy the volume"

    def _check_alerts(self) -> None:
        for number, silence in self.silences.items():
            assert silence.id == number, f"silence {number} is stored under the wrong key"
        assert len(self.alert_marks) <= MARKS_KEPT, "alert mark table exceeds its limit"
        for alert, mark in self.alert_marks.items():
            assert mark.alert == alert, f"mark of {alert} is stored under the wrong key"
        for called, rule in self.own_rules.items():
            assert rule.name == called, f"alert rule {called} is stored under the wrong key"
        for key, notice in self.notices.items():
            assert key == notification_key(notice.channel, notice.alert), f"notification {key} has the wrong key"
            assert notice.channel in self.channels, f"notification for unknown channel {notice.channel}"
        for channel in self.channels.values():
            assert channel.secret in self.secrets, f"secret of channel {channel.name} is missing"

    def _check_nodes(self) -> None:
        names: dict[str, NodeId] = {}
        for node, record in self.nodes.items():
            assert record.id == node, f"{node} is stored under the wrong key"
            assert node not in self.revoked, f"{node} is admitted and revoked"
            assert names.setdefault(record.name, node) == node, f"two nodes are named {record.name}"
            assert record.schema >= self.schema, f"{node} supports schema {record.schema}, below {self.schema}"
        subnets = sorted(IPv4Network(one) for record in self.nodes.values() for one in record.subnets)
        assert not any(one.overlaps(following) for one, following in pairwise(subnets)), "node subnets overlap"
        for token in self.join_tokens.values():
            assert token.uses_left >= 0, f"join token {token.id} was used too often"
        for name, lease in self.leases.items():
            assert lease.name == name, f"lease {name} is stored under the wrong key"
            assert lease.renewed_clock_ms <= self.clock_ms, f"lease {name} was renewed in the future"

    def _check_sso(self) -> None:
        assert self.settings.sso or not self.sso_users, "single sign-on is off, but has users"
        for name, user in self.sso_users.items():
            assert any(principal in self.sso_rules for principal in user.principals), f"no rule admits {name}"
        for token in self.api_tokens.values():
            assert not token.user or token.user in self.sso_users, f"session {token.id} has outlived its user"

        users = [*self.sso_users.items(), *self.former_sso_users.items()]
        names = [name for present, user in users for name in (present, *user.former_names)]
        assert len(names) == len(set(names)), "two users share a name"
        for table in (self.api_tokens, self.join_tokens, self.webhooks):
            for record in table.values():
                assert not record.owner or record.owner in names, f"{record.id} has outlived its owner"

    def _check_trust(self) -> None:
        for version, key in self.data_keys.items():
            assert key.wrapped, f"data key {version} is not wrapped for any node"
            for node in key.wrapped:
                assert node in self.nodes, f"data key {version} is wrapped for unknown node {node}"
        for fingerprint, authority in self.authorities.items():
            assert authority.fingerprint == fingerprint, f"CA {fingerprint} is stored under the wrong key"
            assert authority.key_version in self.data_keys, f"data key of CA {fingerprint} is missing"
        signing = [one for one in self.authorities.values() if one.state is AuthorityState.SIGNING]
        assert len(signing) == min(1, len(self.authorities)), f"{len(signing)} CAs are signing"
        served = self.ingress_authority
        assert served is None or served.key_version in self.data_keys, "data key of the ingress CA is missing"
        for secret in (*self.secrets.values(), *self.secret_versions.values()):
            assert secret.key_version in self.data_keys, f"data key of {secret.id} is missing"
        for domain, order in self.orders.items():
            assert order.domain == domain, f"order for {domain} is stored under the wrong key"
            has_it = certificate_secret(domain) in self.secrets
            assert has_it == (order.until_ms is not None), f"certificate of {domain} does not match its order"

    def _check_secret_versions(self) -> None:
        pinned = {pin.key for revision in self.retained_revisions() for pin in revision.pins}
        stored = {one.pin.key for one in self.secrets.values()} | self.secret_versions.keys()
        assert pinned <= stored, f"pinned secrets are missing: {sorted(pinned - stored)}"
        for key, version in self.secret_versions.items():
            assert version.pin.key == key, f"secret {key} is stored under the wrong key"
            assert key in pinned, f"no revision needs secret {key}"
            assert version.id in self.secrets, f"secret {key} has no present version"


def trim(table: dict[Any, Any], kept: int) -> None:
    """Drop the oldest records once the table exceeds `kept` by `TRIM_BATCH`."""
    if len(table) >= kept + TRIM_BATCH:
        for key in list(islice(table, len(table) - kept)):
            del table[key]


class FrozenState(ClusterState, frozen=True):  # type: ignore[misc] # msgspec allows this, dataclasses do not
    """A point-in-time state for readers in other threads. `apply` rejects it."""


__all__ = [
    "AUDIT_KEPT",
    "MARKS_KEPT",
    "REFUSALS_KEPT",
    "REQUESTS_KEPT",
    "REQUEST_CHANGES_KEPT",
    "TRIM_BATCH",
    "AlertMarkRecord",
    "ApiTokenRecord",
    "AuditRecord",
    "AuthorityRecord",
    "CertificateRecord",
    "ChannelRecord",
    "ClusterSettings",
    "ClusterState",
    "DataKeyRecord",
    "DrainRecord",
    "FrozenState",
    "JoinTokenRecord",
    "LeaseRecord",
    "LockRecord",
    "NodeRecord",
    "NotificationRecord",
    "Outcome",
    "QuotaRecord",
    "Redemption",
    "RemovedSpec",
    "RevisionRecord",
    "RevokedNode",
    "RolloutRecord",
    "SecretRecord",
    "ServiceRecord",
    "SilenceRecord",
]
