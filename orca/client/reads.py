"""Read-only API calls, independent of the transport."""

from collections.abc import Sequence
from urllib.parse import quote, urlencode

from orca.client.node_discovery import NodeAddress
from orca.client.node_release import rejecting_old_node
from orca.client.responses import Reader, decoded
from orca.errors import NotFoundError
from orca.model.access.api_tokens_and_audit import ApiTokensReply, AuditReply
from orca.model.access.join_tokens_and_cas import AuthoritiesReply, TokensReply
from orca.model.alerts.ask import AlertDigest, AnswerReply
from orca.model.alerts.custom_rules import OwnRulesReply
from orca.model.alerts.incident_report import IncidentReport
from orca.model.alerts.notification_channels import ChannelsReply
from orca.model.alerts.remedies import RemediesReply
from orca.model.alerts.views import AlertCausesReply, AlertsReply, DiagnosisReply, RulesReply, SilencesReply
from orca.model.deploys.locks import LocksReply
from orca.model.deploys.requests import HistoryReply
from orca.model.ids import AllocationId, BlobDigest, LogIndex, ProjectName, ServiceId, split_service_id
from orca.model.ingress.certificates import CertificatesReply
from orca.model.ingress.routes import RoutesReply
from orca.model.monitoring.timeseries import SeriesReply
from orca.model.monitoring.views import EventsReply, StatsReply
from orca.model.nodes.members import GossipKeyReply, GossipReply, KeysReply, NodesReply
from orca.model.nodes.placement import NodeCareReply, WhyReply
from orca.model.nodes.quorum import QuorumReply
from orca.model.projects.quotas import QuotasReply
from orca.model.secrets.views import SecretsReply
from orca.model.services.views import AllocationsReply, NodeView, ReadyReply, ServiceReply, ServicesReply, StatusReply
from orca.model.units import WallMs
from orca.release import check_node_release

Query = tuple[tuple[str, str | int | bool | None], ...]


class NodeReads:
    """Read-only client for a node's API. Methods raise the node's errors, or `NodeUnreachableError`."""

    def __init__(self, address: NodeAddress, reader: Reader) -> None:
        self.address = address
        self._reader = reader

    async def ping(self) -> None:
        """Check that the node responds."""
        await self._reader.call("GET", "/healthz")

    async def get_text(self, path: str) -> str:
        """GET `path` and return the body as text."""
        reply = await self._reader.call("GET", path)
        return reply.body.decode(errors="replace")

    async def why(self, service: ServiceId) -> WhyReply:
        """Explain the placement of a service's replicas."""
        return await self._get(service_path(service, "/why"), WhyReply)

    async def node_care(self, node: str) -> NodeCareReply:
        """Return a node's labels, availability and remaining replicas."""
        return await self._get(f"/v1/nodes/{quote(node, safe='')}", NodeCareReply)

    async def status(self) -> StatusReply:
        """Return the cluster overview. Raises ConflictError if the node is too old for this client."""
        status = await self._get("/v1/status", StatusReply)
        for node in status.nodes:
            if node.facts.id == status.observation.observer:
                check_node_release(node.facts.name, node.facts.version)
        return status

    async def node(self) -> NodeView:
        """Return the connected node."""
        return await self._get("/v1/node", NodeView)

    async def nodes(self) -> NodesReply:
        """List the members as seen by the connected node."""
        return await self._get("/v1/nodes", NodesReply)

    async def quorum(self, *, is_from_leader: bool = False) -> QuorumReply:
        """Return the Raft group as seen by the connected node, optionally with the leader's replication data."""
        return await self._get(target_of("/v1/quorum", (("from_leader", is_from_leader or None),)), QuorumReply)

    async def tokens(self) -> TokensReply:
        """List join tokens, without their secrets."""
        return await self._get("/v1/tokens", TokensReply)

    async def authorities(self) -> AuthoritiesReply:
        """List the cluster's CAs."""
        return await self._get("/v1/ca", AuthoritiesReply)

    async def alerts(
        self, *, service: ServiceId | None = None, has_resolved: bool = False, is_kept: bool = False
    ) -> AlertsReply:
        """List firing alerts and, with `has_resolved`, resolved ones. `is_kept` lists one node's past diagnoses."""
        query: Query = (("service", service), ("resolved", has_resolved or None), ("kept", is_kept or None))
        return await self._get(target_of("/v1/alerts", query), AlertsReply)

    async def alert_causes(self, alert: str, *, by_model: bool = False, has_prose: bool = False) -> AlertCausesReply:
        """Return one alert with its replicas' log output.

        `by_model` waits up to 25 s for a model's summary, and `has_prose` up to five minutes. That also asks the
        model of `[ai.summary]` for a cause.
        """
        query: Query = (("alert", alert), ("model", by_model or None), ("prose", has_prose or None))
        return await self._get(target_of("/v1/alerts/causes", query), AlertCausesReply)

    async def alert_report(self, alert: str) -> IncidentReport:
        """Return an alert's redacted incident report."""
        return await self._get(target_of("/v1/alerts/report", (("alert", alert),)), IncidentReport)

    async def alert_digest(
        self,
        *,
        since_ms: int | None = None,
        until_ms: int | None = None,
        utc_offset_s: int = 0,
        has_prose: bool = False,
    ) -> AlertDigest:
        """Summarize a period, or without one the firing alerts. `has_prose` waits up to five minutes for a model."""
        query: Query = (
            ("since_ms", since_ms),
            ("until_ms", until_ms),
            ("utc_offset_s", utc_offset_s or None),
            ("prose", has_prose or None),
        )
        return await self._get(target_of("/v1/alerts/summary", query), AlertDigest)

    async def alert_rules(self) -> RulesReply:
        """Describe the built-in alert rules."""
        return await self._get("/v1/alerts/rules", RulesReply)

    async def remedies(self, alert: str) -> RemediesReply:
        """List the safe actions that may fix an alert."""
        return await self._get(target_of("/v1/alerts/remedies", (("alert", alert),)), RemediesReply)

    async def own_rules(self) -> OwnRulesReply:
        """List the custom alert rules."""
        return await self._get("/v1/alerts/own-rules", OwnRulesReply)

    async def diagnosis(self, service: ServiceId) -> DiagnosisReply:
        """Diagnose a service, whether or not an alert is firing."""
        return await self._get(f"/v1/services/{service}/diagnosis", DiagnosisReply)

    async def ask(self, question: str, earlier: tuple[str, ...] = (), *, utc_offset_s: int = 0) -> AnswerReply:
        """Answer a plain-English question, which may follow up on the `earlier` ones.

        Words such as "last night" are read on a clock that is `utc_offset_s` ahead of UTC.
        """
        query: Query = (
            ("question", question),
            ("utc_offset_s", utc_offset_s or None),
            *(("earlier", one) for one in earlier),
        )
        return await self._get(target_of("/v1/ask", query), AnswerReply)

    async def silences(self) -> SilencesReply:
        """List silences."""
        return await self._get("/v1/silences", SilencesReply)

    async def channels(self) -> ChannelsReply:
        """List notification channels."""
        return await self._get("/v1/channels", ChannelsReply)

    async def series(self, query: Query) -> SeriesReply:
        """Return time series. `query` holds the parameters of `GET /v1/series`."""
        return await self._get(target_of("/v1/series", query), SeriesReply)

    async def gossip(self) -> GossipReply:
        """Return the connected node's gossip status."""
        return await self._get("/v1/gossip", GossipReply)

    async def gossip_key(self) -> GossipKeyReply:
        """Return the gossip encryption key."""
        return await self._get("/v1/gossip/key", GossipKeyReply)

    async def gossip_keys(self) -> KeysReply:
        """List the gossip keys installed on the members."""
        return await self._get("/v1/gossip/keys", KeysReply)

    async def quotas(self) -> QuotasReply:
        """List project quotas and usage."""
        return await self._get("/v1/quotas", QuotasReply)

    async def certificates(self) -> CertificatesReply:
        """List ACME certificates and the configured CA."""
        return await self._get("/v1/certificates", CertificatesReply)

    async def routes(self) -> RoutesReply:
        """List the connected node's routes."""
        return await self._get("/v1/routes", RoutesReply)

    async def locks(self) -> LocksReply:
        """List the held deploy locks."""
        return await self._get("/v1/locks", LocksReply)

    async def secrets(self, project: ProjectName | None = None) -> SecretsReply:
        """List secrets, optionally of one project, without their values."""
        return await self._get(target_of("/v1/secrets", (("project", project),)), SecretsReply)

    async def services(self, project: ProjectName | None = None) -> ServicesReply:
        """List services, optionally of one project."""
        return await self._get(target_of("/v1/services", (("project", project),)), ServicesReply)

    async def service(self, service: ServiceId, *, is_masked: bool = False) -> ServiceReply:
        """Return one service with its spec. Its credentials are masked for a viewer, and if it `is_masked`."""
        return await self._get(service_path(service, "?masked=true" if is_masked else ""), ServiceReply)

    async def history(self, service: ServiceId) -> HistoryReply:
        """List a service's revisions, newest first."""
        return await self._get(service_path(service, "/history"), HistoryReply)

    async def allocations(self, service: ServiceId | None = None) -> AllocationsReply:
        """List replicas, optionally of one service."""
        return await self._get(target_of("/v1/allocations", (("service", service),)), AllocationsReply)

    async def ready(
        self, services: Sequence[ServiceId], *, within_s: float, copies: Sequence[AllocationId] = ()
    ) -> ReadyReply:
        """Wait up to `within_s` for live nodes to see the ready replicas. With `copies`, check only this node."""
        query: Query = (
            *(("service", service) for service in services),
            *(("copy", replica) for replica in copies),
            ("within_ms", round(within_s * 1000)),
        )
        return await self._get(target_of("/v1/ready", query), ReadyReply)

    async def stats(
        self,
        *,
        service: ServiceId | None = None,
        allocation: AllocationId | None = None,
        has_details: bool = False,
        has_usage: bool = True,
    ) -> StatsReply:
        """Return the replicas' current resource usage, and with `has_details` their listeners and image platform."""
        query: Query = (
            ("service", service),
            ("allocation", allocation),
            ("details", has_details or None),
            ("usage", None if has_usage else "false"),
        )
        return await self._get(target_of("/v1/stats", query), StatsReply)

    async def events(  # noqa: PLR0913 - one parameter per filter
        self,
        *,
        after: int | None = None,
        before: int | None = None,
        limit: int = 100,
        service: ServiceId | None = None,
        allocation: AllocationId | None = None,
        is_of_cluster: bool = False,
        is_everywhere: bool = False,
        earlier: str = "",
        has_standing: bool = False,
    ) -> EventsReply:
        """Return a page of events between sequences `after` and `before`; without `after`, the latest `limit`.

        With `is_everywhere`, merge all nodes and page backward with the previous page's `earlier` cursor.
        """
        query: Query = (
            ("after", after),
            ("before", before),
            ("limit", limit),
            ("service", service),
            ("allocation", allocation),
            ("cluster", is_of_cluster or None),
            ("everywhere", is_everywhere or None),
            ("earlier", earlier or None),
            ("standing", has_standing or None),
        )
        return await self._get(target_of("/v1/events", query), EventsReply)

    async def api_tokens(self) -> ApiTokensReply:
        """List API tokens, without their secrets."""
        return await self._get("/v1/api-tokens", ApiTokensReply)

    async def audit(
        self,
        *,
        limit: int = 100,
        before: LogIndex | None = None,
        since_ms: WallMs | None = None,
        actor: str | None = None,
        subject: str | None = None,
    ) -> AuditReply:
        """Return the latest audit records before index `before`, oldest first."""
        query: Query = (
            ("limit", limit),
            ("before", before),
            ("since_ms", since_ms),
            ("actor", actor),
            ("subject", subject),
        )
        return await self._get(target_of("/v1/audit", query), AuditReply)

    async def has_blob(self, digest: BlobDigest) -> bool:
        """Return whether the node has the blob."""
        try:
            await self._reader.call("HEAD", f"/v1/blobs/{quote(digest, safe=':')}")
        except NotFoundError:
            return False
        return True

    async def _get[T](self, target: str, reply: type[T]) -> T:
        async with rejecting_old_node(self._reader):
            got = await self._reader.call("GET", target)
            return decoded(got.body, reply, f"GET {target}")


def target_of(path: str, query: Query) -> str:
    """Append the fields of `query` that are not None to `path`, which may have a query already."""
    fields = [(key, _text(value)) for key, value in query if value is not None]
    separator = "&" if "?" in path else "?"
    return f"{path}{separator}{urlencode(fields)}" if fields else path


def service_path(service: ServiceId, verb: str = "") -> str:
    """Return the API path of `service`, followed by `verb`."""
    project, name = split_service_id(service)
    return f"/v1/services/{quote(project, safe='')}/{quote(name, safe='')}{verb}"


def _text(value: str | int | bool) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
