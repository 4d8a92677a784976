"""The data that answers are built from, which the endpoint gathers as the topic requires. No I/O."""

import enum
from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from node.alerts.ask.sources import Source
from node.alerts.ask.topics import Topic
from orca.model.access.api_tokens_and_audit import AuditReply
from orca.model.alerts.notification_channels import ChannelsReply
from orca.model.alerts.remedies import Remedy
from orca.model.alerts.views import AlertRule, AlertState, AlertView
from orca.model.backups.views import BackupsReply
from orca.model.deploys.requests import RevisionView
from orca.model.events import NodeEvent
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.ingress.certificates import CertificatesReply
from orca.model.ingress.public_address import PublicAddressReply
from orca.model.ingress.routes import RoutesReply
from orca.model.monitoring.doctor import DoctorReply
from orca.model.monitoring.timeseries import SeriesView
from orca.model.nodes.loss import NodeLossReply
from orca.model.nodes.members import MemberState, MemberView
from orca.model.nodes.placement import WhyReply
from orca.model.nodes.quorum import QuorumReply
from orca.model.references.mentions import dependencies_of
from orca.model.secrets.views import SecretView
from orca.model.services.run_names import owner_of
from orca.model.services.views import NodeView, ServiceView
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.views import VolumesReply


class SeriesNeed(enum.Enum):
    """Time series that a topic needs. They are expensive, because every node is queried."""

    TRAFFIC = "of services, as proxies answered for them"
    USE = "of replicas"
    COMPUTERS = "of nodes"


NEEDS: Final[Mapping[Topic, frozenset[SeriesNeed]]] = {
    Topic.SLOW: frozenset({SeriesNeed.TRAFFIC, SeriesNeed.USE, SeriesNeed.COMPUTERS}),
    Topic.ERRORS: frozenset({SeriesNeed.TRAFFIC}),
    Topic.TRAFFIC: frozenset({SeriesNeed.TRAFFIC}),
    Topic.MEMORY: frozenset({SeriesNeed.USE, SeriesNeed.COMPUTERS}),
    Topic.CPU: frozenset({SeriesNeed.USE, SeriesNeed.COMPUTERS}),
    Topic.HEALTH: frozenset({SeriesNeed.TRAFFIC}),
    Topic.DOWN: frozenset({SeriesNeed.TRAFFIC}),
    Topic.GPU: frozenset({SeriesNeed.COMPUTERS}),
    Topic.CERTIFICATES: frozenset({SeriesNeed.COMPUTERS}),
}


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """The cluster as of `now_ms`. `whys`, `revisions` and `logs` cover only the services in question.

    `series` cover the question's time range; `events` are complete from `events_from_ms` on. A reply is None if
    the question does not need it, or if its source is `unread` for the given reason.
    """

    now_ms: WallMs
    services: tuple[ServiceView, ...] = ()
    nodes: tuple[NodeView, ...] = ()
    members: tuple[MemberView, ...] = ()
    alerts: tuple[AlertView, ...] = ()
    events: tuple[NodeEvent, ...] = ()
    series: tuple[SeriesView, ...] = ()
    whys: Mapping[ServiceId, WhyReply] = {}
    specs: Mapping[ServiceId, ServiceSpec] = {}
    revisions: Mapping[ServiceId, tuple[RevisionView, ...]] = {}
    logs: Mapping[ServiceId, tuple[str, ...]] = {}
    remedies: tuple[Remedy, ...] = ()
    """Those for the most urgent alert in question."""
    quorum: QuorumReply | None = None
    events_from_ms: int = 0
    secrets: tuple[SecretView, ...] = ()
    address: PublicAddressReply | None = None
    audit: AuditReply | None = None
    backups: BackupsReply | None = None
    certificates: CertificatesReply | None = None
    channels: ChannelsReply | None = None
    doctor: DoctorReply | None = None
    loss: NodeLossReply | None = None
    routes: RoutesReply | None = None
    volumes: VolumesReply | None = None
    unread: Mapping[Source, str] = {}

    @property
    def unreachable(self) -> list[str]:
        """The names of the nodes that do not respond."""
        return [one.name for one in self.members if one.state in {MemberState.FAILED, MemberState.SUSPECT}]

    def nodes_of(self, services: Collection[ServiceId]) -> list[str]:
        """Return the names of the nodes that have a replica of `services`."""
        replicas = [replica for one in self.services if one.id in services for replica in one.allocations]
        return list(dict.fromkeys(self.node_name(one.node) for one in replicas if one.desired.value == "running"))

    def dependencies(self, service: ServiceId) -> tuple[ServiceId, ...]:
        """Return the services that the spec of `service` refers to."""
        if (spec := self.specs.get(service)) is None:
            return ()
        return dependencies_of(spec, [one for one in self.specs.values() if one.project == spec.project], (), ())

    def node_name(self, node: NodeId) -> str:
        """Return the display name of `node`."""
        known = (one.facts.name for one in self.nodes if one.facts.id == node)
        return next(known, None) or next((one.name for one in self.members if one.id == node), str(node))

    def service(self, service: ServiceId) -> ServiceView | None:
        """Return the service, or None if it has since been removed."""
        return next((one for one in self.services if one.id == service), None)

    def alerts_of(self, service: ServiceId) -> tuple[AlertView, ...]:
        """Return the firing alerts of `service`, its runs and its hosts, and of incidents that it is part of."""
        lost = {one.id: one.root_node or one.subject for one in self.firing if one.rule is AlertRule.NODE_FAILED}
        hosts = self.nodes_of([service]) if lost and (view := self.service(service)) and not view.is_job else []
        return tuple(
            one
            for one in self.firing
            if service in (*one.services, *map(owner_of, one.services)) or lost.get(one.id) in hosts
        )

    @property
    def firing(self) -> tuple[AlertView, ...]:
        """All firing alerts."""
        return tuple(one for one in self.alerts if one.state is AlertState.FIRING)

    def resolved_since(self, span_s: int | None, service: ServiceId | None = None) -> tuple[AlertView, ...]:
        """Return the alerts resolved in the last `span_s`, optionally for one service; none if `span_s` is None."""
        if span_s is None:
            return ()
        begin_ms = self.now_ms - span_s * 1000
        return tuple(
            one
            for one in self.alerts
            if one.resolved_at_ms is not None
            and one.resolved_at_ms >= begin_ms
            and (service is None or service in one.services)
        )

    def since(self, span_s: int) -> tuple[NodeEvent, ...]:
        """Return the events of the last `span_s`, newest first."""
        return tuple(one for one in reversed(self.events) if one.at_ms >= self.now_ms - span_s * 1000)


def name_of(service: ServiceView | ServiceId) -> str:
    """Return the display name of a service."""
    return display_name(service.id if isinstance(service, ServiceView) else service)
