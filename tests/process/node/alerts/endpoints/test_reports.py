"""The report and the summary of an alert, through the API."""

import trio

from node.api.server import ApiListen
from orca.client import NodeAddress, open_client
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import SecretId
from tests.process.node.alerts.endpoints.test_alerts import LOOP
from tests.support.node.api.crash_loop import crashing
from tests.support.node.api.fake_node import REPLICA, WEB, FakeControl, spec
from tests.support.node.api.raw import ask, serving


async def test_summary_is_streamed_from_a_redacted_report_that_other_projects_cannot_read():
    control = FakeControl()
    await control.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="test"))
    crashing(control, WEB, REPLICA)
    control.secrets.values[SecretId("default/word")] = b"swordfish"
    control.output = ["INFO opening the depot", "ERROR the depot dislikes swordfish"]
    control.writer.name = "large"
    control.writer.proceed = trio.Event()
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client, client.alert_account(LOOP) as updates:
            first = await anext(updates)
            control.writer.proceed.set()  # the report arrived while the model was still writing
            (last,) = [one async for one in updates]
        statuses = {}
        for project in ("default", "bank"):
            token = control.access.add(project, ApiRole.VIEWER, project).text
            for route in ("report", "account"):
                for alert in (LOOP, "node-failed:n2"):
                    path = f"/v1/alerts/{route}?alert={alert}"
                    answer = await ask(addresses.tcp[0], "GET", path, None, authorization=f"Bearer {token}")
                    statuses.setdefault((project, alert), set()).add(answer.status)
    assert statuses.pop(("default", LOOP)) == {200}
    assert list(statuses.values()) == [{403}] * 3
    assert "INFO opening the depot\n  ERROR the depot dislikes [redacted]" in first.report.markdown
    assert "swordfish" not in f"{first} {control.writer.asked}"
    assert (first.account.model, first.account.text) == ("large", "")
    assert last.is_complete
    assert last.account.text == last.account.sentences[0].text == "Currently, web keeps restarting."
