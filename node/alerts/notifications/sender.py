"""Send a message through a child process."""

from typing import Final

import msgspec

from node.alerts.notifications.sender_process_protocol import SendRequest, SendResult
from node.alerts.notifications.templates import Message
from node.core.secrets.redaction import quotable
from orca.errors import UNREADABLE, NotAvailableError, NotDeliveredError
from orca.host.child_processes import last_line, run_program
from orca.host.host_trust import library_command

SEND_S: Final = 30.0
"""The child process is killed if it has not responded within this time."""
_LINES_MAX: Final = 64 * 1024


async def send_message(address: str, message: Message) -> None:
    """Send `message`. Raises NotDeliveredError if delivery failed or is unconfirmed."""
    errand = SendRequest(
        address=address, title=message.title, body=message.body, kind=message.kind, identity=message.identity
    )
    command = library_command("node.alerts.notifications.sender_process")
    try:
        done = await run_program(command, stdin=msgspec.json.encode(errand), limit_s=SEND_S)
    except TimeoutError:
        raise NotDeliveredError(f"no response within {SEND_S:g}s") from None
    except OSError as error:
        raise NotAvailableError(f"cannot start the sender process: {error.strerror or error}") from error
    try:
        answer = msgspec.json.decode(done.stdout[:_LINES_MAX].strip().rsplit(b"\n", 1)[-1], type=SendResult)
    except UNREADABLE as error:
        last = last_line(done.stderr[-_LINES_MAX:])
        raise NotDeliveredError(f"the sender process failed: {quotable(last)}") from error
    if answer.problem:
        raise NotDeliveredError(quotable(answer.problem))
