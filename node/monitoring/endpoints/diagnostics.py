"""Prometheus metrics and cluster diagnostics: `/metrics` and `/v1/doctor`."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import msgspec

from node.api.permissions import VIEWER, Permission, Scope
from node.api.routing import Call, NoBody, NoQuery, route
from node.core.alerts.open_alerts import AlertSource
from node.monitoring.doctor.checks import alert_findings
from orca.http import Response
from orca.model.monitoring.doctor import DoctorReply

_PERMISSION = Permission(VIEWER, Scope.CLUSTER)


@dataclass(frozen=True)
class DiagnosticsEndpoints:
    """`scrape` returns the metrics and their media type."""

    scrape: Callable[[], Awaitable[tuple[bytes, str]]]
    examine: Callable[[], Awaitable[DoctorReply]]
    alerts: AlertSource

    @route("GET", "/metrics", _PERMISSION, summary="Get Prometheus metrics", tag="documents", reply_media="text/plain")
    async def show_metrics(self, call: Call[NoQuery, NoBody]) -> Response:
        text, media = await self.scrape()
        return Response(headers=(("content-type", media),), body=text)

    @route(
        "GET",
        "/v1/doctor",
        _PERMISSION,
        summary="Check connectivity, clocks, disks and certificates of all nodes, and list firing alerts",
        tag="cluster",
    )
    async def examine_nodes(self, call: Call[NoQuery, NoBody]) -> DoctorReply:
        """Responds once every node has reported or timed out."""
        reply = await self.examine()
        return msgspec.structs.replace(reply, findings=(*reply.findings, *alert_findings(await self.alerts.current())))
