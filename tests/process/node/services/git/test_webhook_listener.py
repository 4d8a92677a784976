"""A failed webhook deploy is an event, and the node keeps running."""

from pathlib import Path

import pytest
import structlog.testing
import trio
from msgspec.structs import replace

from consensus.state.commands.base import SCHEMA
from consensus.state.records.access import WebhookRecord
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from node.services.git import webhook_deployer
from node.services.git.fetch_and_deploy import CommitOrder, check_source, hook_environment
from node.services.git.push_receiver import PushReceiver
from node.services.git.remote_checkout import RemoteCheckout
from node.services.git.webhook_deployer import WebhookDeployer
from node.services.git.webhook_listener import WebhookListener
from node.services.git.webhook_policy import RETRIES, Trigger, has_news
from orca.cli.git_hook import parse_push_options
from orca.errors import ConflictError, DeployFailedError, ForbiddenError, InvalidRequestError, to_body
from orca.git.commit_outcome import CommitOutcome
from orca.model.events import EventKind, Severity
from orca.model.ids import ProjectName, SecretId, WebhookId
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.node.scheduling import Admitted
from tests.unit.consensus.state.test_secret_users import cluster_with

HOOK = WebhookRecord(
    id=WebhookId("shop"),
    project=ProjectName("shop"),
    repository="https://git.example/shop",
    branch="main",
    domain="shop.example",
    secret=SecretId("shop/webhook.shop"),
    credentials=SecretId("shop/git"),
    created_at_ms=WallMs(0),
    created_by="ann",
)


async def begin_deploy():
    return 0


@pytest.mark.parametrize("odd", ["\0", "\x1b", "\x7f", "é", " ", "@"])
def test_address_is_printable_ascii(odd: str) -> None:
    check_source("https://[::1]:3000/~a/b%20c.git?x=1", "main")
    with pytest.raises(InvalidRequestError):
        check_source(f"https://git.example/a{odd}b", "main")


def world_with(hook):
    world = Admitted()
    with_secret = cluster_with(HOOK.secret, HOOK.credentials).state
    world.state.secrets, world.state.data_keys = with_secret.secrets, with_secret.data_keys
    world.state.nodes.update(with_secret.nodes)
    world.state.schema = SCHEMA
    world.state.nodes = {key: replace(node, schema=SCHEMA) for key, node in world.state.nodes.items()}
    world.state.webhooks[hook.id] = hook
    return world


@pytest.mark.parametrize(
    ("credentials", "said"), [(b"\xff", "shop/git is not valid UTF-8"), (b"token", "Not a directory")]
)
async def test_bad_credentials_or_a_failing_disk_fail_one_deploy(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch, credentials: bytes, said: str
) -> None:
    world = world_with(HOOK)
    (tmp_path / "file").touch()
    tell, told = trio.open_memory_channel[tuple[EventKind, str]](1)

    async def value(secret: SecretId) -> bytes:
        return credentials

    async def read_head(*_):
        return "abc"

    def record(kind: EventKind, message: str, severity: Severity = Severity.INFO, subject="") -> None:
        assert subject == HOOK.id
        tell.send_nowait((kind, message))

    monkeypatch.setattr(RemoteCheckout, "head", read_head)
    receiver = PushReceiver(tmp_path / "file" / "git", world, None, begin_deploy, pack_bytes_max=1)
    webhooks = WebhookListener(WebhookDeployer(Proposer(world, world, world), receiver, value, record, None))
    await nursery.start(webhooks.run)
    for _ in range(2):
        with structlog.testing.capture_logs():  # rendering the traceback would take seconds
            webhooks.trigger(HOOK.id, Trigger.RUN)
            kind, message = await told.receive()
        assert kind is EventKind.WEBHOOK_FAILED
        assert said in message


@pytest.mark.parametrize(("prune", "rehearse"), [(False, False), (False, True), (True, True)])
def test_hook_gets_the_options_of_the_webhook(prune, rehearse):
    hook = replace(HOOK, prune=prune, rehearse=rehearse, directory="apps/a=b")
    order = CommitOrder(commit="abc", ticket=1, tried_files="", has_consent=prune)
    options, directory = parse_push_options(hook_environment(hook, order, "abc fix"))
    assert (options.consent is not None) == prune
    assert (options.prune, options.rehearsal is not None) == (prune, rehearse)
    assert (options.note, directory) == ("abc fix", "apps/a=b")


async def test_poll_tries_each_head_once_and_reports_an_outage_once(tmp_path, monkeypatch):
    world = world_with(replace(HOOK, credentials=None))
    head, deployed, events = "good", [], []
    errors = {"bad": DeployFailedError("it crashes"), "early": ConflictError("shop is being restored")}

    async def read_head(*_):
        if not head:
            raise ForbiddenError("down")
        return head

    async def deploy_commit(_receiver, _hook, _source, order, *_):
        files = order.commit.removesuffix(" with notes")
        if files == order.tried_files:
            return CommitOutcome(files=files)
        deployed.append(order.commit)
        error = errors.get(files)
        return CommitOutcome(files=files, is_accepted=files == "bad", error=error and to_body(error))

    monkeypatch.setattr(RemoteCheckout, "head", read_head)
    monkeypatch.setattr(webhook_deployer, "deploy_commit", deploy_commit)
    receiver = PushReceiver(tmp_path, world, None, begin_deploy, pack_bytes_max=1)
    deployer = WebhookDeployer(
        Proposer(world, world, world), receiver, None, lambda kind, *_, **__: events.append(kind), None
    )

    async def poll(commit):
        nonlocal head
        head = commit
        events.clear()
        deployed.clear()
        for _ in range(2):
            hook = deployer.current(HOOK)
            if has_news(hook, await deployer.head(hook)):
                await deployer.deploy(hook, Trigger.CHECK)
        return deployed, events

    assert await poll("good") == (["good"], [EventKind.WEBHOOK_DEPLOYED])
    assert await poll("bad") == (["bad"], [EventKind.WEBHOOK_FAILED])
    assert await poll("") == ([], [EventKind.WEBHOOK_FAILED])
    assert await poll("bad") == ([], [])
    assert await poll("bad with notes") == ([], [])
    assert deployer.current(HOOK).error == "it crashes"
    assert await poll("good") == (["good"], [EventKind.WEBHOOK_DEPLOYED])
    assert await poll("") == ([], [EventKind.WEBHOOK_FAILED])
    assert await poll("good") == ([], [EventKind.WEBHOOK_DEPLOYED])

    world.put(make_spec(project="shop"))
    assert await poll("good") == ([], [])
    assert await poll("good with notes") == ([], [])
    await deployer.deploy(deployer.current(HOOK), Trigger.RUN)
    assert deployed == ["good with notes"]

    assert await poll("early") == (["early", "early"], [EventKind.WEBHOOK_FAILED])
    del errors["early"]
    assert await poll("early") == (["early"], [EventKind.WEBHOOK_DEPLOYED])


async def test_failed_fetch_is_not_tried_again_at_once(autojump_clock, nursery, monkeypatch):
    world = world_with(replace(HOOK, credentials=None, fetch_error="the git host is down"))
    asked_at = []

    async def read_head(*_):
        asked_at.append(trio.current_time())
        raise ForbiddenError("down")

    monkeypatch.setattr(WebhookDeployer, "_source", read_head)
    webhooks = WebhookListener(WebhookDeployer(Proposer(world, world, world), None, None, None, None))
    nursery.start_soon(webhooks.poll, Wakeup(), lambda: True)
    await trio.sleep(1.5 * RETRIES.first_s)
    assert asked_at == [RETRIES.first_s]
