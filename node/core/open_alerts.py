"""Give lower layers access to the firing alerts, and mark the services that they concern."""

from typing import Protocol

import msgspec

from node.core.wakeup import Wakeup
from orca.model.alert import AlertView
from orca.model.core_api_view import ServiceView
from orca.model.event import Severity
from orca.model.ids import ServiceId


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


def with_alerts(services: tuple[ServiceView, ...], alerts: tuple[AlertView, ...]) -> tuple[ServiceView, ...]:
    """Give each running service the most severe alert that concerns it. `alerts` must have errors first."""
    found: dict[ServiceId, AlertView] = {}
    for alert in alerts:
        for service in (*(() if alert.service is None else (alert.service,)), *alert.affected):
            found.setdefault(service, alert)
    return tuple(
        one
        if (own := found.get(one.id)) is None or one.is_stopped
        else msgspec.structs.replace(
            one,
            degraded=own.severity is Severity.ERROR,
            alert=own.id,
            diagnosis=own.headline,
        )
        for one in services
    )
