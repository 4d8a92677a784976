"""`orca alerts` on the command line, against a node's API on a real socket."""

from collections.abc import AsyncGenerator

import pytest
import trio

from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import DeployRequest
from tests.process.node.alerts.endpoints.test_alerts import LOOP
from tests.process.orca.cli.test_cli import orca
from tests.support.node.api.crash_loop import crashing
from tests.support.node.api.fake_node import REPLICA, WEB, FakeControl, spec
from tests.support.node.api.raw import serving

pytestmark = pytest.mark.long


@pytest.fixture
async def control() -> FakeControl:
    made = FakeControl()
    made.admitted.at_ms = made.observation().at_ms
    await made.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="test"))
    crashing(made, WEB, REPLICA)
    return made


@pytest.fixture
async def node(control: FakeControl) -> AsyncGenerator[str]:
    async with serving(control) as addresses:
        host, port = addresses.tcp[0]
        yield f"{host}:{port}"


async def told(node: str, *args: str, code: int = 0) -> str:
    done = await orca(node, "alerts", *args)
    assert done.returncode == code, (done.stdout, done.stderr)
    return (done.stdout + done.stderr).decode()


async def test_summary_stands_at_the_top_and_a_list_replaces_it_until_the_model_has_written(control, node):
    control.writer.name, control.writer.proceed = "large", trio.Event()
    assert (await told(node)).startswith("1 alert is firing now.\n  - web keeps restarting.\n")
    assert "\n  A model is writing a summary.\n" in await told(node, "show", "web")

    control.writer.proceed.set()
    summary = "  Summary by the model large:\n  Currently, web keeps restarting.\n"
    assert summary in await told(node, "explain", "web")
    assert summary in await told(node, "show", "web")
    assert summary in await told(node, "summary")
    assert (await told(node)).startswith(f"1 alert is firing now.\n{summary}")


async def test_only_explain_asks_for_a_cause_and_only_the_users_own_model(control, node):
    control.writer.name, control.writer.text = "large", "The program cannot start."
    assert "cannot start" not in await told(node, "explain", "web")

    control.writer.is_external = True
    for words in ((), ("show", "web"), ("summary",), ("report", "web")):
        assert "cannot start" not in await told(node, *words)
    assert "likeliest cause" not in str(control.writer.asked)

    guess = "A guess at the cause by the model large, which may be wrong:\n  The program cannot start."
    assert guess in await told(node, "explain", "web")


async def test_alert_is_listed_shown_explained_acknowledged_and_resolved(node: str) -> None:
    assert "firing" in await told(node)
    assert await told(node, "ls") == await told(node)
    shown = await told(node, "show", "web")
    assert "guesses, which may be wrong:" in shown
    link = "manual: orca/docs/troubleshooting.md#a-replica-crashes-or-is-unhealthy\n"
    assert link in shown
    assert link in await told(node)
    assert await told(node, "web") == shown, "a name alone shows it"
    explained = await told(node, "explain", LOOP)
    assert explained.startswith(shown)
    assert "on the third allocation.restarting" in explained
    report = await told(node, "report", "web")
    assert report.startswith(f"# Incident report: `{LOOP}`\n")
    assert "- **[1]** `web restarted 3 times" in report
    assert "acknowledged" in await told(node, "ack", "web", "--reason", "on it")
    assert "acknowledged" in await told(node)
    assert "on it" in await told(node, "show", LOOP)
    assert f"{LOOP}: resolved" in await told(node, "resolve", LOOP)
    assert "no alerts" in await told(node)
    assert "resolved" in await told(node, "ls", "--all")


async def test_silence_is_made_listed_and_ended(node: str, control: FakeControl) -> None:
    await told(node, "silence", "--rule", "crash-loop", "--for", "2h", "--reason", "moving house")
    assert "silenced" in await told(node)
    listed = await told(node, "silences")
    assert "rule crash-loop" in listed
    assert "in 2h" in listed
    (made,) = control.alerts.silences()
    assert "removed silence" in await told(node, "unsilence", made.id)
    assert "no silences" in await told(node, "silences")
    await told(node, "unsilence", made.id, code=3)


@pytest.mark.parametrize(
    "args",
    [("silence", "web"), ("silence", "web", "--for", "2h"), ("silence", "--rule", "x", "--for", "2h", "-m", "x"),
     ("ack",), ("ls", "web"), ("show", "a", "b"), ("ls", "--for", "2h"), ("silence", "--for", "2h", "-m", "x")],
)  # fmt: skip
async def test_invalid_arguments_are_rejected(node: str, control: FakeControl, args: tuple[str, ...]) -> None:
    assert "error" in await told(node, *args, code=2)
    assert control.alerts.silences() == ()
    assert control.alerts.marks == {}


@pytest.mark.parametrize(
    "args",
    [("notify", "add"), ("notify", "make", "x"), ("notify", "rm"), ("notify", "ls", "--severity", "error"),
     ("notify", "add", "ops", "json://x", "--severity", "bad"), ("notify", "add", "ops", "nonsense"),
     ("notify", "add", "ops", "@/nowhere"), ("notify", "add", "a b", "json://x"), ("ls", "--severity", "error"),
     ("notify", "add", "ops", "json://x", "--daily", "25:00"),
     ("notify", "add", "ops", "json://x", "--daily", "08:00", "--time-zone", "Mars/Base")],
)  # fmt: skip
async def test_invalid_channel_is_rejected(node: str, control: FakeControl, args: tuple[str, ...]) -> None:
    assert "error" in await told(node, *args, code=2)
    assert control.channels.list().channels == ()


async def test_missing_notification_channel_prints_a_setup_hint(node: str) -> None:
    assert "orca alerts notify add" in await told(node, "notify")
    assert "channel 'ops' not found" in await told(node, "notify", "test", "ops", code=3)
    await told(node, "notify", "rm", "ops", code=3)
