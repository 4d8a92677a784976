"""Send one message from stdin and exit: `python -m node.alerts.notifications.sender_process`.

Only this module imports Apprise. Errors are reported on stdout and never contain the address.
"""

import importlib
import logging
import sys
from typing import TYPE_CHECKING, Final

import msgspec

from node.alerts.notifications.sender_process_protocol import SendRequest, SendResult

if TYPE_CHECKING:
    from apprise import NotifyBase

_WEBHOOKS: Final = frozenset({"json", "jsons", "xml", "xmls", "form", "forms"})
_REASONS_MAX: Final = 3
_PLUGINS: Final = {
    **dict.fromkeys(("json", "jsons"), ("custom_json", "NotifyJSON")),
    **dict.fromkeys(("xml", "xmls"), ("custom_xml", "NotifyXML")),
    **dict.fromkeys(("form", "forms"), ("custom_form", "NotifyForm")),
    **dict.fromkeys(("mailto", "mailtos"), ("email", "NotifyEmail")),
    "slack": ("slack", "NotifySlack"),
}
"""Plugin module and class for common schemes. Apprise's own lookup is slow, because it loads every plugin."""


class _Reasons(logging.Handler):
    """Collects Apprise's warnings and errors."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.said: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Store the message."""
        self.said.append(record.getMessage())


def send(errand: SendRequest) -> SendResult:
    """Deliver the message."""
    import apprise

    reasons = _Reasons()
    logger = logging.getLogger("apprise")
    logger.handlers[:] = [reasons]
    logger.propagate = False
    address = errand.address
    scheme, mark, rest = address.partition("://")
    if mark and scheme.lower() in _WEBHOOKS:
        address += f"{'&' if '?' in rest else '?'}+X-Orca-Notice={_quoted(errand.identity)}"  # sent as an HTTP header
    target = common_target(address) or apprise.Apprise.instantiate(address)
    if target is None:
        return SendResult(problem="unsupported address; see https://appriseit.com for the formats")
    to = apprise.Apprise(services=[target])
    try:
        is_taken = to.notify(body=errand.body, title=errand.title, notify_type=apprise.NotifyType(errand.kind))
    except TypeError as error:
        return SendResult(problem=str(error))
    if is_taken:
        return SendResult()
    said = "; ".join(dict.fromkeys(reasons.said[-_REASONS_MAX:])) or "delivery failed"
    return SendResult(problem=said.replace(rest, "…"))


def common_target(address: str) -> NotifyBase | None:
    """Instantiate the plugin for a common scheme directly; return None to fall back to Apprise's lookup."""
    place = _PLUGINS.get(address.partition("://")[0].lower())
    if place is None:
        return None
    try:
        plugin = getattr(importlib.import_module(f"apprise.plugins.{place[0]}"), place[1])
        target: NotifyBase = plugin(**plugin.parse_url(address.replace("/#", "/%23")))  # as Apprise does
    except Exception:  # noqa: BLE001 - an invalid address or a moved plugin: Apprise's lookup handles both
        return None
    return target


def _quoted(text: str) -> str:
    from urllib.parse import quote

    return quote(text.encode("ascii", "backslashreplace"), safe="")


def main() -> None:
    """Read one request from stdin and write the result to stdout."""
    errand = msgspec.json.decode(sys.stdin.buffer.read(), type=SendRequest)
    answer = send(errand)
    sys.stdout.buffer.write(msgspec.json.encode(answer) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
