"""Acknowledge, resolve and silence alerts, and manage custom rules."""

from typing import Final

from consensus.state.commands.alerts import (
    AcknowledgeAlerts,
    EndSilence,
    PutCustomRules,
    RemoveCustomRules,
    ResolveAlerts,
    SilenceAlerts,
)
from consensus.state.handlers.results_and_validation import TIME_MS_MAX
from consensus.state.records.alerts import AlertMarkRecord, SilenceRecord
from node.alerts.acknowledgements import silence_view
from node.cluster.node_admin_and_placement import find_node
from node.core.services.lookup import require_service
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.errors import InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.alerts.custom_rules import OwnRulesReply, OwnRulesRequest, metric_fault
from orca.model.alerts.views import AcknowledgeRequest, ResolveRequest, SilenceRequest, SilencesReply, SilenceView
from orca.model.ids import ProjectName, RequestId, SilenceId
from orca.model.units import WallMs, format_duration

SILENCE_S_MAX: Final = 366 * 86_400.0
ACKNOWLEDGED_S_MAX: Final = 30 * 86_400.0


class AlertService:
    """Commits operator actions on alerts. The caller must check that the alerts exist."""

    def __init__(self, proposer: Proposer, reader: StateReader) -> None:
        self._proposer = proposer
        self._reader = reader

    @property
    def marks(self) -> dict[str, AlertMarkRecord]:
        """Acknowledgements and manual resolutions, by alert ID."""
        return self._proposer.state.alert_marks

    def silences(self) -> tuple[SilenceView, ...]:
        """Return the active silences, sorted by expiry."""
        state, now_ms = self._proposer.state, self._proposer.clock.wall()
        found = [silence_view(one, state.nodes) for one in state.silences.values() if one.ends_at_ms > now_ms]
        return tuple(sorted(found, key=lambda one: (one.ends_at_ms, one.id)))

    def silence(self, silence: SilenceId) -> SilenceView:
        """Return one silence. Raises NotFoundError."""
        return silence_view(self._record(silence), self._proposer.state.nodes)

    async def acknowledge(self, request: AcknowledgeRequest, *, by: Author) -> None:
        """Acknowledge alerts."""
        stamp = self._proposer.stamp(by, request.request_id)
        ends_at_ms = None
        if request.ttl_s is not None:
            ends_at_ms = _expiry("acknowledgement", request.ttl_s, ACKNOWLEDGED_S_MAX, stamp["at_ms"])
        await self._proposer.commit(
            AcknowledgeAlerts(
                **stamp,
                alerts=request.alerts,
                reason=request.reason,
                ends_at_ms=ends_at_ms,
            )
        )

    async def resolve(self, request: ResolveRequest, *, by: Author) -> None:
        """Resolve alerts manually."""
        await self._proposer.commit(
            ResolveAlerts(
                **self._proposer.stamp(by, request.request_id),
                alerts=request.alerts,
                reason=request.reason,
            )
        )

    async def begin_silence(self, request: SilenceRequest, *, by: Author) -> SilencesReply:
        """Create a silence. Raises NotFoundError for an unknown service, project or node."""
        state, stamp = self._proposer.state, self._proposer.stamp(by, request.request_id)
        ends_at_ms = _expiry("silence", request.ttl_s, SILENCE_S_MAX, stamp["at_ms"])
        if not request.reason.strip():
            raise InvalidRequestError("a silence requires a reason, so that others know why they were not notified")
        if request.service is not None:
            require_service(state, request.service)
        if request.project is not None:
            self._check_project(request.project)
        command = SilenceAlerts(
            **stamp,
            silence=SilenceId(str(stamp["request_id"])),
            ends_at_ms=ends_at_ms,
            reason=request.reason,
            service=request.service,
            project=request.project,
            node=find_node(state, request.node).id if request.node else None,
            rule="" if request.rule is None else request.rule.value,
        )
        await self._proposer.commit(command)
        made = SilenceRecord(
            id=command.silence,
            created_at_ms=command.at_ms,
            created_by=by.actor,
            ends_at_ms=ends_at_ms,
            reason=command.reason,
            service=command.service,
            project=command.project,
            node=command.node,
            rule=command.rule,
        )
        view = silence_view(made, self._proposer.state.nodes)
        return SilencesReply(observation=self._reader.observation(), silences=(view,))

    async def end_silence(self, silence: SilenceId, request_id: RequestId | None, *, by: Author) -> SilencesReply:
        """End a silence early. Raises NotFoundError."""
        ended = self.silence(silence)
        await self._proposer.commit(
            EndSilence(
                **self._proposer.stamp(by, request_id),
                silence=silence,
            )
        )
        return SilencesReply(observation=self._reader.observation(), silences=(ended,))

    def _record(self, silence: SilenceId) -> SilenceRecord:
        record = self._proposer.state.silences.get(silence)
        if record is None:
            raise missing_silence(silence)
        return record

    def _check_project(self, project: ProjectName) -> None:
        if all(one.spec.project != project for one in self._proposer.state.services.values()):
            raise NotFoundError(f"project {project[:80]!r} not found; `orca ls` lists the services of each project")

    def own_rules(self) -> OwnRulesReply:
        """Return the custom rules, sorted by name."""
        rules = self._proposer.state.own_rules
        return OwnRulesReply(observation=self._reader.observation(), rules=tuple(rules[name] for name in sorted(rules)))

    async def put_own_rules(self, request: OwnRulesRequest, *, by: Author) -> OwnRulesReply:
        """Replace all custom rules. Raises InvalidRequestError for an invalid rule."""
        for rule in request.rules:
            message, allowed = metric_fault(rule)
            if message:
                raise InvalidRequestError(f"invalid alert rule {rule.name[:80]!r}: {message}; allowed: {allowed}")
        command = PutCustomRules(
            **self._proposer.stamp(by, request.request_id),
            rules=request.rules,
        )
        await self._proposer.commit(command)
        rules = tuple(sorted(request.rules, key=lambda one: one.name))
        return OwnRulesReply(observation=self._reader.observation(), rules=rules)

    async def remove_own_rule(self, name: str, request_id: RequestId | None, *, by: Author) -> OwnRulesReply:
        """Remove a custom rule. Raises NotFoundError."""
        known = self._proposer.state.own_rules.get(name)
        command = RemoveCustomRules(
            **self._proposer.stamp(by, request_id),
            names=(name,),
        )
        await self._proposer.commit(command)
        rules = () if known is None else (known,)
        return OwnRulesReply(observation=self._reader.observation(), rules=rules)


def missing_silence(silence: SilenceId) -> NotFoundError:
    """Return the error for a silence that does not exist or that the caller may not see."""
    return NotFoundError(f"silence {silence[:80]!r} not found; list silences with `orca alerts silences`")


def _expiry(what: str, ttl_s: float, ttl_s_max: float, now_ms: WallMs) -> WallMs:
    if not 0 < ttl_s <= ttl_s_max:
        raise InvalidRequestError(
            f"invalid {what} duration {ttl_s:g}s: must be above 0 and at most {format_duration(ttl_s_max)}"
        )
    return WallMs(min(now_ms + max(1, round(ttl_s * 1000)), TIME_MS_MAX))
