"""Apply remedies to alerts while this node is the leader, if `[ai.auto_remediate]` enables it."""

from typing import Final, Protocol, assert_never

import msgspec
import structlog
import trio

from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.remediation_policy import ACTOR, HOUR_MS, allowed, candidates
from node.alerts.service_interfaces import ServiceChanges
from node.api.audit_reader import AuditLog
from node.api.caller import Caller
from orca.config import AutoRemediateSection
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.alerts.remedies import Remedy, RemedyAction
from orca.model.alerts.views import AlertState
from orca.model.deploys.requests import DeployRequest, RestartRequest, RollbackRequest, ScaleRequest
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock

INTERVAL_S: Final = 15.0
AUDIT_RECORDS_MAX: Final = 200
_log = structlog.get_logger("orca.alerts")


class Leadership(Protocol):
    """The part of the Raft replica that remediation needs."""

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader."""
        ...


class AutoRemediator:
    """Makes the same calls as `orca alerts fix`, under its own actor name in the audit log."""

    def __init__(
        self,
        config: AutoRemediateSection,
        group: Leadership,
        clock: Clock,
        queries: AlertQueries,
        changes: ServiceChanges,
        audit: AuditLog,
    ) -> None:
        self._config = config
        self._group = group
        self._clock = clock
        self._queries = queries
        self._changes = changes
        self._audit = audit
        self._caller = Caller(actor=ACTOR, origin="local", role=ApiRole.DEPLOYER)

    async def run(self) -> None:
        """Run until cancelled; return immediately if no action is enabled."""
        while self._config.actions:
            await trio.sleep(INTERVAL_S)
            if not self._group.is_leader:
                continue
            try:
                await self.remediate_once()
            except OrcaError as error:
                _log.warning("automatic remediation failed", reason=error.message)

    async def remediate_once(self) -> Remedy | None:
        """Apply at most one remedy that is due, and return it. Raises OrcaError if the change is rejected."""
        now_ms = self._clock.wall()
        audit_records = await self._audit.page(
            limit=AUDIT_RECORDS_MAX, before=None, since_ms=WallMs(max(0, now_ms - HOUR_MS)), actor=ACTOR, subject=None
        )
        alerts = tuple(
            one for one in (await self._queries.alerts(self._caller)).alerts if one.state is AlertState.FIRING
        )
        for alert in candidates(alerts, audit_records, self._config, now_ms):
            remedy = allowed((await self._queries.remedies(self._caller, alert.id)).remedies, self._config)
            if remedy is None:
                continue
            _log.warning("applying automatic remediation", alert=alert.id, action=remedy.text)
            await self._apply(remedy)
            return remedy
        return None

    async def _apply(self, remedy: Remedy) -> None:
        changes, service, author = self._changes, remedy.service, self._caller.author
        assert remedy.action is not RemedyAction.START, "only an operator may undo a stop"
        match remedy.action:
            case RemedyAction.ROLLBACK:
                await changes.rollback(service, RollbackRequest(revision=remedy.revision), by=author)
            case RemedyAction.RESTART:
                await changes.restart(service, RestartRequest(), by=author)
            case RemedyAction.SCALE:
                assert remedy.replicas is not None, "a scale remedy has a replica count"
                await changes.scale(service, ScaleRequest(replicas=remedy.replicas), by=author)
            case RemedyAction.RAISE_MEMORY:
                ticket = await changes.begin_deploy()
                spec = await self._queries.services.deployable_spec(service)
                resources = msgspec.structs.replace(spec.resources, memory_bytes=remedy.memory_bytes)
                changed = msgspec.structs.replace(spec, resources=resources)
                note = f"automatic remediation: {remedy.text}"
                request = DeployRequest(specs=(changed,), note=note, keep_images=True, ticket=ticket)
                await changes.deploy(request, by=author)
            case _:
                assert_never(remedy.action)
