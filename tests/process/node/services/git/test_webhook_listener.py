"""A failed webhook deploy is an event, and the node keeps running."""

import subprocess
from pathlib import Path

import pytest
import structlog.testing
import trio

from consensus.state.records import WebhookRecord
from node.services.git import fetch_and_deploy
from node.services.git.fetch_and_deploy import check_source
from node.services.git.push_receiver import PushReceiver
from node.services.git.webhook_listener import WebhookListener
from orca.cli.git_hook import parse_push_options
from orca.errors import InvalidRequestError
from orca.model.event import EventKind, Severity
from orca.model.ids import ProjectName, SecretId, WebhookId
from orca.model.units import WallMs
from tests.support.node.scheduling import Admitted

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


@pytest.mark.parametrize("odd", ["\0", "\x1b", "\x7f", "é", " ", "@"])
def test_address_is_printable_ascii(odd: str) -> None:
    check_source("https://[::1]:3000/~a/b%20c.git?x=1", "main")
    with pytest.raises(InvalidRequestError):
        check_source(f"https://git.example/a{odd}b", "main")


@pytest.mark.parametrize(
    ("credentials", "said"), [(b"\xff", "shop/git is not valid UTF-8"), (b"token", "Not a directory")]
)
async def test_bad_credentials_or_a_failing_disk_fail_one_deploy(
    tmp_path: Path, nursery: trio.Nursery, credentials: bytes, said: str
) -> None:
    world = Admitted()
    world.state.webhooks[HOOK.id] = HOOK
    (tmp_path / "file").touch()
    tell, told = trio.open_memory_channel[tuple[EventKind, str]](1)

    async def value(secret: SecretId) -> bytes:
        return credentials

    def record(kind: EventKind, message: str, severity: Severity = Severity.INFO, subject="") -> None:
        assert subject == HOOK.id
        tell.send_nowait((kind, message))

    receiver = PushReceiver(tmp_path / "file" / "git", world, None, None, pack_bytes_max=1)
    webhooks = WebhookListener(world, world, world, receiver, value=value, record=record, egress=None)
    await nursery.start(webhooks.run)
    for _ in range(2):
        with structlog.testing.capture_logs():  # rendering the traceback would take seconds
            webhooks.trigger(HOOK.id)
            kind, message = await told.receive()
        assert kind is EventKind.WEBHOOK_FAILED
        assert said in message


@pytest.mark.parametrize(("prune", "rehearse"), [(False, False), (False, True), (True, True)])
async def test_hook_gets_the_options_of_the_webhook(tmp_path, monkeypatch, prune, rehearse):
    seen = []

    async def run_hook(command, *, env, **_):
        seen.append(parse_push_options(env))
        return subprocess.CompletedProcess(command, 0)

    async def serve_as(_caller, _path, *, task_status):
        task_status.started()

    monkeypatch.setattr(fetch_and_deploy, "run_program", run_hook)
    receiver = PushReceiver(tmp_path, None, serve_as, None, pack_bytes_max=1)
    branch = fetch_and_deploy.RemoteBranch(receiver, "shop", HOOK.repository, "main", "")
    await branch.deploy("abc", "shop", None, prune=prune, rehearse=rehearse)
    assert [(options.prune, options.rehearsal is not None) for options in seen] == [(prune, rehearse)]
