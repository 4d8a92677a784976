"""Give lower layers access to the firing alerts, and mark the services that they concern."""

from collections.abc import Collection
from typing import Protocol

import msgspec

from node.core.tasks.wakeup import Wakeup
from orca.model.alerts.views import AlertView
from orca.model.events import Severity
from orca.model.ids import ProjectName, ServiceId
from orca.model.services.views import ServiceView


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
    """Give each running service the most severe alert that concerns it. `alerts` are in the order of impact.

    A reader who is limited to `projects` gets no text that names the services of others.
    """
    found: dict[ServiceId, AlertView] = {}
    for alert in sorted(alerts, key=lambda alert: alert.severity is not Severity.ERROR):
        for service in alert.services:
            if not alert.is_recovering or _own_id(alert, service):
                found.setdefault(service, alert)

    # Only the alerts of these services are ranked, so that the ranks say nothing about other projects.
    shown = {found[view.id].id for view in services if view.id in found}
    ranked = [alert.id for alert in alerts if alert.id in shown]
    ranks = {name: rank for rank, name in enumerate(ranked, 1)}

    marked = []
    for view in services:
        own = found.get(view.id)
        marked.append(view if own is None or view.is_stopped else _marked(view, own, ranks[own.id], projects))
    return tuple(marked)


def _marked(service: ServiceView, alert: AlertView, rank: int, projects: Collection[ProjectName]) -> ServiceView:
    name, text = alert.id, alert.headline
    if projects and not (alert.service and alert.is_within(projects)):
        where = f"on node {alert.root_node}" if alert.root_node else "that involves another project"
        name, text = _own_id(alert, service.id), f"It is part of an incident {where}."
    return msgspec.structs.replace(
        service, degraded=alert.severity is Severity.ERROR, alert=name, diagnosis=text, alert_rank=rank
    )


def _own_id(alert: AlertView, service: ServiceId) -> str:
    """Return the ID of the service's own alert in the incident, if it has one."""
    return next((one for one in (alert.id, *alert.stands_for) if one.endswith(f":{service}")), "")
