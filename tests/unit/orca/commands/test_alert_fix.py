"""A fix has helped only if the symptom stays away."""

from types import SimpleNamespace

import pytest
import trio

from orca.commands.alert_fix import wait_until_fixed
from orca.model.replicas.allocation import Phase
from tests.support.orca.commands.views import allocation_view, service
from tests.unit.node.alerts.diagnosis.impact.test_assessment import alert

ALERT = alert()
UP = service("web", allocation_view("web", ready=True))
EXITED = service("web", allocation_view("web", phase=Phase.COMPLETED))


@pytest.mark.parametrize(
    ("view", "firing", "symptom"),
    [
        (UP, [], ""),
        (UP, [alert(id="older"), alert("mailer")], ""),
        (EXITED, [], "web has 0 of 1 replicas ready"),
        (UP, [ALERT], f"{ALERT.id} is still firing"),
        (UP, [alert("db", id="older", stands_for=(ALERT.id,))], f"{ALERT.id} is still firing"),
        (UP, [alert(id="crash-loop:default/web")], "crash-loop:default/web is firing now"),
    ],
)
async def test_symptom_that_returns_after_the_rollout_is_reported(view, firing, symptom, autojump_clock):
    async def read():
        if trio.current_time() < 5:
            return SimpleNamespace(alerts=[], services=[UP])
        return SimpleNamespace(alerts=firing, services=[view])

    assert await wait_until_fixed(SimpleNamespace(alerts=read, status=read), ALERT, {"older"}) == symptom
