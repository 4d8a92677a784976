"""Automatic remediation is rate-limited and skips acknowledged alerts."""

from typing import Any

import msgspec
import pytest

from node.alerts.auto_remediation import AutoRemediator
from node.alerts.remediation_policy import HOUR_MS, allowed, candidates
from node.api.caller import Caller
from node.api.query_param_types import EVENTS_LIMIT_MAX
from orca.config import AutoRemediateSection
from orca.model.access.api_tokens_and_audit import AuditView
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.alerts.remedies import Remedy, RemedyAction
from orca.model.alerts.views import AlertDeed, AlertRule, AlertState, AlertView, SilenceView
from orca.model.deploys.requests import DeployRequest, FieldChange
from orca.model.events import EventKind, Severity
from orca.model.ids import LogIndex, ServiceId, SilenceId, SpecRevision
from orca.model.units import WallMs
from tests.support.node.api.crash_loop import crashing
from tests.support.node.api.endpoints import Endpoints
from tests.support.node.api.fake_node import REPLICA, WEB, FakeControl, event, spec

PAY = ServiceId("bank/pay")
NOW = WallMs(10 * HOUR_MS)
ON = AutoRemediateSection(actions=(RemedyAction.ROLLBACK, RemedyAction.RESTART))


def alert(service: str = "web", *, for_s: float = 300, **fields: Any) -> AlertView:
    made = AlertView(
        id=f"crash-loop:default/{service}",
        rule=AlertRule.CRASH_LOOP,
        severity=Severity.ERROR,
        state=AlertState.FIRING,
        subject=service,
        since_ms=WallMs(round(NOW - for_s * 1000)),
        last_ms=NOW,
        facts=("",),
        service=ServiceId(f"default/{service}"),
    )
    return msgspec.structs.replace(made, **fields)


def record(service: str, ago_ms: int = 1000, action: str = "rollback_service") -> AuditView:
    return AuditView(
        index=LogIndex(1),
        at_ms=WallMs(NOW - ago_ms),
        actor="auto-remediate",
        origin="local",
        action=action,
        subject=service,
        result="ok",
    )


SILENCE = SilenceView(id=SilenceId("s"), by="ann", since_ms=NOW, ends_at_ms=NOW, reason="moving")


@pytest.mark.parametrize(
    ("alerts", "actions", "chosen"),
    [
        ([alert("web"), alert("api", for_s=400)], [], ["api", "web"]),
        ([alert("web", root_service="default/db")], [record("db")], []),
        ([alert(for_s=119)], [], []),
        ([alert(acknowledged=AlertDeed(by="ann", at_ms=NOW))], [], []),
        ([alert(silence=SILENCE)], [], []),
        ([alert(state=AlertState.RESOLVED)], [], []),
        ([msgspec.structs.replace(alert(), service=None)], [], []),
        ([alert("web"), alert("api")], [record("web")], ["api"]),
        ([alert("web"), alert("api")], [record("a"), record("b")], []),
        ([alert("web")], [record("web", HOUR_MS + 1), record("x", action="acknowledge_alerts")], ["web"]),
    ],
)
def test_only_eligible_alerts_are_remediation_candidates(
    alerts: list[AlertView], actions: list[AuditView], chosen: list[str]
) -> None:
    assert [one.subject for one in candidates(alerts, actions, ON, NOW)] == chosen


def test_only_enabled_remediations_run() -> None:
    more, back = (
        Remedy(action=one, service=WEB, text="", because="") for one in (RemedyAction.SCALE, RemedyAction.ROLLBACK)
    )
    assert allowed((more, back), ON) == back
    assert allowed((more,), ON) is None
    assert AutoRemediateSection().actions == (), "nobody asked for anything"
    with pytest.raises(ValueError, match="per_hour"):
        AutoRemediateSection(per_hour=0)


class Quiet(FakeControl):
    """A node on which nobody did anything in the last hour."""

    async def page(self, **_: Any) -> tuple[AuditView, ...]:
        return ()

    def history(self, service):
        reply = super().history(service)
        (first,) = reply.revisions
        fields = (FieldChange(key="env.MODE", before='"live"', after=""),)
        second = msgspec.structs.replace(first, revision=2, created_at_ms=reply.observation.at_ms, fields=fields)
        return msgspec.structs.replace(reply, revisions=(second, msgspec.structs.replace(first, was_rolled_out=True)))


async def with_bad_revision(later_events: int = 0) -> tuple[Quiet, AutoRemediator]:
    """Return a node on which revision 2 of web crashes. `later_events` follow the rollout of revision 1."""
    control = Quiet()
    control.output = ["KeyError: 'MODE'"]
    control.admitted.at_ms = control.observation().at_ms
    for _ in range(2):
        await control.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="ann"))
    first = event(1, WEB, EventKind.ROLLOUT_COMPLETED)
    control.recorded.append(msgspec.structs.replace(first, revision=SpecRevision(1)))
    control.recorded += [event(2 + number, PAY, EventKind.ALLOCATION_PLACED) for number in range(later_events)]
    crashing(control, WEB, REPLICA)
    config = AutoRemediateSection(actions=(RemedyAction.ROLLBACK,), after_s=0)
    return control, AutoRemediator(config, control, control.admitted, Endpoints(control).alerts, control, control)


async def test_only_an_operator_goes_back_to_a_rollout_from_before_the_newest_events() -> None:
    control, remedying = await with_bad_revision(EVENTS_LIMIT_MAX)
    assert await remedying.remediate_once() is None

    operator = Caller(actor="ann", origin="local", role=ApiRole.DEPLOYER)
    reply = await Endpoints(control).alerts.remedies(operator, f"crash-loop:{WEB}")
    assert [(remedy.action, remedy.revision) for remedy in reply.remedies] == [(RemedyAction.ROLLBACK, 1)]


async def test_bad_revision_is_rolled_back_and_the_alert_stays_unacknowledged() -> None:
    control, remedying = await with_bad_revision()
    done = await remedying.remediate_once()
    assert done is not None
    assert (done.action, done.revision) == (RemedyAction.ROLLBACK, 1)
    assert [(verb, actor) for verb, actor, _ in control.calls if verb == "rollback"] == [("rollback", "auto-remediate")]
    assert not control.alerts.marks, "the alert still needs attention if the rollback does not help"
