"""Send a message through a child process."""

import subprocess
import sys
from typing import Final

import msgspec
import trio

from node.alerts.notifications.sender_process_protocol import SendRequest, SendResult
from node.alerts.notifications.templates import Message
from node.core.redaction import quotable
from orca.errors import UNREADABLE, NotAvailableError, NotDeliveredError

SEND_S: Final = 30.0
"""The child process is killed if it has not responded within this time."""
_LINES_MAX: Final = 64 * 1024


async def send_message(address: str, message: Message) -> None:
    """Send `message`. Raises NotDeliveredError if delivery failed or is unconfirmed."""
    errand = SendRequest(
        address=address, title=message.title, body=message.body, kind=message.kind, identity=message.identity
    )
    done: subprocess.CompletedProcess[bytes] | None = None
    with trio.move_on_after(SEND_S):
        try:
            done = await trio.run_process(
                [sys.executable, "-m", "node.alerts.notifications.sender_process"],
                stdin=msgspec.json.encode(errand),
                capture_stdout=True,
                capture_stderr=True,
                check=False,
            )
        except OSError as error:
            raise NotAvailableError(f"cannot start the sender process: {error.strerror or error}") from error
    if done is None:
        raise NotDeliveredError(f"no response within {SEND_S:g}s")
    try:
        answer = msgspec.json.decode(done.stdout[:_LINES_MAX].strip().rsplit(b"\n", 1)[-1], type=SendResult)
    except UNREADABLE as error:
        last = done.stderr[-_LINES_MAX:].decode(errors="replace").strip().rpartition("\n")[2]
        raise NotDeliveredError(f"the sender process failed: {quotable(last)}") from error
    if answer.problem:
        raise NotDeliveredError(quotable(answer.problem))
