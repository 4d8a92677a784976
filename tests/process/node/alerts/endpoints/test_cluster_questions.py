"""Questions by HTTP, and by `orca ask`."""

import msgspec

from node.api.server import ApiListen
from orca.client import NodeAddress, open_client
from orca.errors import NotAvailableError
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import AllocationId
from tests.process.node.alerts.endpoints.test_alerts import PAY
from tests.process.orca.cli.test_cli import orca
from tests.support.node.api.crash_loop import crashing
from tests.support.node.api.fake_node import REPLICA, WEB, FakeControl, spec
from tests.support.node.api.raw import ask, serving


async def crashing_node() -> FakeControl:
    control = FakeControl()
    control.admitted.at_ms = control.observation().at_ms
    await control.deploy(DeployRequest(specs=(spec("web"), spec("pay", project="bank"))), by=Author(actor="test"))
    crashing(control, WEB, REPLICA)
    crashing(control, PAY, AllocationId("bbbbbbbbbbbb"))
    return control


async def test_question_is_answered_from_node_state() -> None:
    control = await crashing_node()
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            reply = await client.ask("why does web restart?")
            assert (reply.about, reply.topic) == (("web",), "restarts")
            assert any("web keeps restarting" in one.text for one in reply.statements)
            assert "first" in (await client.ask("what should I do first?")).statements[0].text
            assert "no answer" in (await client.ask("tell me a joke")).reason
        done = await orca(f"{host}:{port}", "ask", "why", "is", "web", "down?")
        assert (done.returncode, b"orca alerts show crash-loop:default/web" in done.stdout) == (0, True)
        assert done.stdout.startswith(b"topic: outage; subject: web\n")
        for question in ("tell me a joke", "what the heck happened today"):
            done = await orca(f"{host}:{port}", "ask", question)
            printed = b" ".join(done.stdout.split())
            assert done.returncode == 3
            assert b"As a fallback" in printed
            assert b"orca alerts show crash-loop:default/web" in printed


async def test_slow_model_is_reported_and_a_repeated_question_is_answered(monkeypatch) -> None:
    async def time_out(request, timeout_s):
        raise NotAvailableError("the model did not respond within 20s")

    control = await crashing_node()
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        host, port = addresses.tcp[0]
        async with open_client(NodeAddress(host=host, port=port)) as client:
            assert (await client.ask("anything yoyoing?")).reason.startswith("Orca does not know “yoyoing”")
            control.model.reason, control.model.text = "", " restarts"
            with monkeypatch.context() as patch:
                patch.setattr(control.model, "complete", time_out)
                vague, named = await client.ask("anything yoyoing?"), await client.ask("is web yoyoing?")
            for reply in (vague, named):
                assert "As a fallback" in reply.statements[0].text
                assert "within 20s; it may still be starting, so ask again" in reply.statements[-1].text
            chosen = await client.ask("anything yoyoing?")
            assert (chosen.topic, chosen.reason, chosen.model) == ("restarts", "", control.model.name)


async def test_checks_use_the_permissions_of_the_caller() -> None:
    control = await crashing_node()
    admin, limited = control.access.add("a", ApiRole.ADMIN).text, control.access.add("b", ApiRole.VIEWER, "bank").text
    privileged = ("backups", "changes", "disks", "network", "clocks", "dns", "notifications")
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        for thing in (*privileged, "volumes", "certificates", "secrets", "jobs", "replication", "redundancy"):
            for token in (admin, limited):
                path = f"/v1/ask?question={thing}"
                answer = await ask(addresses.tcp[0], "GET", path, None, authorization=f"Bearer {token}")
                text = " ".join(one["text"] for one in msgspec.json.decode(answer.body)["statements"])
                assert ("may not read" in text) == (token == limited and thing in privileged), text
                assert token == admin or "web" not in text


async def test_project_token_gets_no_answers_about_other_projects() -> None:
    control = await crashing_node()
    token = control.access.add("ci", ApiRole.VIEWER, "bank").text
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        for question in ("what+is+wrong", "what+changed", "how+much+memory", "is+web+ok", "who+deployed"):
            answer = await ask(
                addresses.tcp[0], "GET", f"/v1/ask?question={question}", None, authorization=f"Bearer {token}"
            )
            assert answer.status == 200
            assert b"default/web" not in answer.body
            if question == "what+is+wrong":
                assert b"bank/pay" in answer.body
            if question == "is+web+ok":
                assert "does not know “web”" in msgspec.json.decode(answer.body)["reason"]


async def test_summary_covers_only_the_projects_of_the_token() -> None:
    control = await crashing_node()
    token = control.access.add("ci", ApiRole.VIEWER, "bank").text
    async with serving(control, ApiListen(host="127.0.0.1")) as addresses:
        for path in (
            "alerts/summary",
            "alerts/summary?since_ms=0",
            "ask?question=what+happened+today&utc_offset_s=-3600",
        ):
            reply = await ask(addresses.tcp[0], "GET", f"/v1/{path}", None, authorization=f"Bearer {token}")
            assert b"Look at bank/pay first" in reply.body
            assert b"web" not in reply.body
        backwards = await ask(addresses.tcp[0], "GET", "/v1/alerts/summary?since_ms=2&until_ms=1", None)
        printed = await orca("{}:{}".format(*addresses.tcp[0]), "alerts", "summary")
        asked = await orca("{}:{}".format(*addresses.tcp[0]), "ask", "summarize the alerts")
    assert asked.stdout == printed.stdout
    assert backwards.status == 400
    assert printed.stdout.startswith(b"2 alerts are firing now.\nbroken:\n")
