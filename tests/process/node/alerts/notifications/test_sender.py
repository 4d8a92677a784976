"""The sender process delivers messages to a real receiver."""

import subprocess
import sys

import pytest

from node.alerts.notifications.sender import send_message
from node.alerts.notifications.templates import Message
from orca.errors import NotDeliveredError
from tests.process.node.alerts.notifications.receiver import receiving

pytestmark = pytest.mark.long

MESSAGE = Message(title="[orca c] error: x", body="one\ntwo\n> ein Ä", kind="failure", identity="x/1/firing/error")


async def test_message_arrives_unchanged_with_its_id() -> None:
    with receiving() as receiver:
        await send_message(receiver.address, MESSAGE)
        (came,) = receiver.came
    assert (came["title"], came["message"], came["type"]) == (MESSAGE.title, MESSAGE.body, "failure")
    assert came["notice"] == MESSAGE.identity


async def test_failed_delivery_reports_why_without_the_url() -> None:
    with receiving() as receiver:
        receiver.status = 500
        with pytest.raises(NotDeliveredError) as refused:
            await send_message(receiver.address, MESSAGE)
        assert receiver.refused == 1
    assert "t0ps3cret" not in str(refused.value)
    with pytest.raises(NotDeliveredError, match="unsupported address") as wrong:
        await send_message("nonsense://t0ps3cret", MESSAGE)
    assert "t0ps3cret" not in str(wrong.value)


def test_node_never_imports_the_sending_library() -> None:
    code = "import sys, node.agent.agent; print([one for one in sys.modules if one.partition('.')[0] == 'apprise'])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True)
    assert done.stdout.strip() == b"[]"
