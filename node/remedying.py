"""Acts on alerts while this node leads, where its settings ask for it (`[ai.auto_remediate]`); on trio."""

from typing import Final, Protocol, TypeVar, assert_never

import msgspec
import structlog
import trio

from node.alerts.unattended import ACTOR, HOUR_MS, allowed, candidates
from node.api.alerts import list_alerts, list_remedies
from node.api.call import Call, NoBody, call_from_within
from node.api.caller import Caller
from node.api.control import Control
from node.api.far import Connector, FarNodes
from node.api.params import AlertsQuery, RemediesQuery
from orca.config import AutoRemediateSection
from orca.errors import OrcaError
from orca.model.alert import AcknowledgeRequest
from orca.model.remedy import Remedy, RemedyAction
from orca.model.trust import ApiRole
from orca.model.units import WallMs
from orca.model.view import ChangeRequest, DeployRequest, RollbackRequest, ScaleRequest

LOOK_S: Final = 15.0
DEEDS_MAX: Final = 200
Q = TypeVar("Q", bound=msgspec.Struct)
_log = structlog.get_logger("orca.alerts")


class Group(Protocol):
    """What of a replica is needed here."""

    @property
    def is_leader(self) -> bool:
        """Whether this node decides."""
        ...


class Remedying:
    """Does what `orca alerts fix` would, by the same calls and under a name of its own in the audit."""

    def __init__(self, config: AutoRemediateSection, group: Group, control: Control, connect: Connector) -> None:
        self._config = config
        self._group = group
        self._control = control
        self._far = FarNodes(control, connect)
        self._caller = Caller(actor=ACTOR, origin="local", role=ApiRole.DEPLOYER)

    async def run(self) -> None:
        """Until cancelled; without an action that is allowed there is nothing to do."""
        while self._config.actions:
            await trio.sleep(LOOK_S)
            if not self._group.is_leader:
                continue
            try:
                await self.look()
            except OrcaError as error:
                _log.warning("nothing could be done about an alert", reason=error.message)

    async def look(self) -> Remedy | None:
        """Do what is due, at most one thing; what it was. Raises what the node refuses."""
        now_ms = self._control.observation().at_ms
        deeds = await self._control.audit(
            limit=DEEDS_MAX, before=None, since_ms=WallMs(max(0, now_ms - HOUR_MS)), actor=ACTOR, subject=None
        )
        alerts = (await list_alerts(self._call(AlertsQuery()))).alerts
        for alert in candidates(alerts, deeds, self._config, now_ms):
            remedy = allowed((await list_remedies(self._call(RemediesQuery(alert=alert.id)))).remedies, self._config)
            if remedy is None:
                continue
            _log.warning("something is done about an alert", alert=alert.id, action=remedy.text)
            await self._carry_out(remedy)
            said = AcknowledgeRequest(alerts=(alert.id,), reason=f"by itself: {remedy.text}")
            await self._control.alerts.acknowledge(said, by=self._caller.author)
            return remedy
        return None

    async def _carry_out(self, remedy: Remedy) -> None:
        control, service, author = self._control, remedy.service, self._caller.author
        match remedy.action:
            case RemedyAction.ROLLBACK:
                await control.rollback(service, RollbackRequest(revision=remedy.revision), by=author)
            case RemedyAction.RESTART:
                await control.restart(service, ChangeRequest(), by=author)
            case RemedyAction.SCALE:
                assert remedy.replicas is not None, "how many copies is part of it"
                await control.scale(service, ScaleRequest(replicas=remedy.replicas), by=author)
            case RemedyAction.RAISE_MEMORY:
                spec = control.service(service).spec
                resources = msgspec.structs.replace(spec.resources, memory_bytes=remedy.memory_bytes)
                changed = msgspec.structs.replace(spec, resources=resources)
                request = DeployRequest(specs=(changed,), note=f"by itself: {remedy.text}", keep_images=True)
                await control.deploy(request, by=author)
            case _:
                assert_never(remedy.action)

    def _call(self, query: Q) -> Call[Q, NoBody]:
        return call_from_within(self._control, self._caller, query, self._far)
