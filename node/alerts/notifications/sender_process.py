"""Send one message from stdin and exit: `python -m node.alerts.notifications.sender_process`.

Only this module imports Apprise. Errors are reported on stdout and never contain the address.
"""

import logging
import sys
from typing import Final
from urllib.parse import quote

import apprise
import msgspec

from node.alerts.notifications.sender_process_protocol import SendRequest, SendResult

_WEBHOOKS: Final = frozenset({"json", "jsons", "xml", "xmls", "form", "forms"})
_REASONS_MAX: Final = 3


class _Reasons(logging.Handler):
    """Collects Apprise's warnings and errors."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.said: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Store the message."""
        self.said.append(record.getMessage())


def send(request: SendRequest) -> SendResult:
    """Deliver the message."""
    reasons = _Reasons()
    logger = logging.getLogger("apprise")
    logger.handlers[:] = [reasons]
    logger.propagate = False
    address = request.address
    scheme, mark, rest = address.partition("://")
    if mark and scheme.lower() in _WEBHOOKS:
        address += f"{'&' if '?' in rest else '?'}+X-Orca-Notice={_quoted(request.identity)}"  # sent as an HTTP header
    target = apprise.Apprise.instantiate(address)
    if target is None:
        return SendResult(problem="unsupported address; see https://appriseit.com for the formats")
    to = apprise.Apprise(services=[target])
    try:
        is_taken = to.notify(body=request.body, title=request.title, notify_type=apprise.NotifyType(request.kind))
    except TypeError as error:
        return SendResult(problem=str(error))
    if is_taken:
        return SendResult()
    said = "; ".join(dict.fromkeys(reasons.said[-_REASONS_MAX:])) or "delivery failed"
    return SendResult(problem=said.replace(rest, "…"))


def _quoted(text: str) -> str:
    return quote(text.encode("ascii", "backslashreplace"), safe="")


def main() -> None:
    """Read one request from stdin and write the result to stdout."""
    request = msgspec.json.decode(sys.stdin.buffer.read(), type=SendRequest)
    result = send(request)
    sys.stdout.buffer.write(msgspec.json.encode(result) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
