"""Give lower layers access to the firing alerts, and mark the services that they concern."""

from collections.abc import Collection
from typing import Protocol

import msgspec

from node.core.wakeup import Wakeup
from orca.model.alert import AlertView
from orca.model.core_api_view import ServiceView
from orca.model.event import Severity
from orca.model.ids import ProjectName, ServiceId


class AlertSource(Protocol):
    """The diagnosed alerts of all projects. `changed` signals that `latest` differs."""

    changed: Wakeup

    def latest(self) -> tuple[AlertView, ...]:
        """Return the alerts that were firing recently, without waiting."""
        ...

    async def current(self) -> tuple[AlertView, ...]:
        """Return the firing alerts."""
        ...


class OpenAlerts:
    """An `AlertSource` that is empty until the alerts feature, which is created last, sets `source`."""

    def __init__(self) -> None:
        self.source: AlertSource | None = None
        self.changed = Wakeup()

    def latest(self) -> tuple[AlertView, ...]:
        """Return the alerts that were firing recently, without waiting."""
        return () if self.source is None else self.source.latest()

    async def current(self) -> tuple[AlertView, ...]:
        """Return the firing alerts."""
        return () if self.source is None else await self.source.current()


def with_alerts(
    services: tuple[ServiceView, ...], alerts: tuple[AlertView, ...], projects: Collection[ProjectName] = ()
) -> tuple[ServiceView, ...]:
    """Give each running service the most severe alert that concerns it. `alerts` must have errors first.

    A reader who is limited to `projects` gets no text that names the services of others.
    """
    found: dict[ServiceId, AlertView] = {}
    for alert in alerts:
        for service in alert.services:
            if not alert.is_recovering or _own_id(alert, service):
                found.setdefault(service, alert)
    return tuple(
        one if (own := found.get(one.id)) is None or one.is_stopped else _marked(one, own, projects) for one in services
    )


def _marked(service: ServiceView, alert: AlertView, projects: Collection[ProjectName]) -> ServiceView:
    name, text = alert.id, alert.headline
    if projects and not (alert.service and alert.is_within(projects)):
        where = f"on node {alert.root_node}" if alert.root_node else "that involves another project"
        name, text = _own_id(alert, service.id), f"It is part of an incident {where}."
    return msgspec.structs.replace(service, degraded=alert.severity is Severity.ERROR, alert=name, diagnosis=text)


def _own_id(alert: AlertView, service: ServiceId) -> str:
    """Return the ID of the service's own alert in the incident, if it has one."""
    return next((one for one in (alert.id, *alert.stands_for) if one.endswith(f":{service}")), "")
