"""Commands that acknowledge, resolve and silence alerts, and manage custom rules."""

from consensus.state.commands.base import Change
from orca.model.alerts.custom_rules import OwnRule
from orca.model.ids import NodeId, ProjectName, ServiceId, SilenceId
from orca.model.units import WallMs


class AcknowledgeAlerts(Change, frozen=True, kw_only=True, tag="acknowledge_alerts"):
    """Acknowledge each alert until it resolves, or until `ends_at_ms` at the latest."""

    alerts: tuple[str, ...]
    reason: str = ""
    ends_at_ms: WallMs | None = None


class ResolveAlerts(Change, frozen=True, kw_only=True, tag="resolve_alerts"):
    """Resolve alerts, so that past events no longer trigger them."""

    alerts: tuple[str, ...]
    reason: str = ""


class SilenceAlerts(Change, frozen=True, kw_only=True, tag="silence_alerts"):
    """Until `ends_at_ms`, suppress notifications for alerts that match all non-empty fields."""

    silence: SilenceId
    ends_at_ms: WallMs
    reason: str
    service: ServiceId | None = None
    project: ProjectName | None = None
    node: NodeId | None = None
    rule: str = ""


class EndSilence(Change, frozen=True, kw_only=True, tag="end_silence"):
    """End a silence early."""

    silence: SilenceId


class PutCustomRules(Change, frozen=True, kw_only=True, tag="put_alert_rules"):
    """Replace all custom alert rules."""

    rules: tuple[OwnRule, ...]


class RemoveCustomRules(Change, frozen=True, kw_only=True, tag="remove_alert_rules"):
    """Remove the named custom rules atomically."""

    names: tuple[str, ...]


AlertCommand = AcknowledgeAlerts | ResolveAlerts | SilenceAlerts | EndSilence | PutCustomRules | RemoveCustomRules
