"""The process that sends one message and ends: `python -m node.notices.child`, with the message on its stdin.

apprise is imported here and nowhere else. What goes wrong is told on stdout, never with the address in it.
"""

import importlib
import logging
import sys
from typing import TYPE_CHECKING, Final

import msgspec

from node.notices.errand import Answer, Errand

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
"""Module and class for the usual addresses. To find one, apprise loads all that it has: most of a message's time."""


class _Reasons(logging.Handler):
    """What apprise says about a failure."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.said: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Keep it."""
        self.said.append(record.getMessage())


def send(errand: Errand) -> Answer:
    """Send it."""
    import apprise

    reasons = _Reasons()
    logger = logging.getLogger("apprise")
    logger.handlers[:] = [reasons]
    logger.propagate = False
    address = errand.address
    scheme, mark, rest = address.partition("://")
    if mark and scheme.lower() in _WEBHOOKS:
        address += f"{'&' if '?' in rest else '?'}+X-Orca-Notice={_quoted(errand.identity)}"  # a field of HTTP
    target = usual_target(address) or apprise.Apprise.instantiate(address)
    if target is None:
        return Answer(problem="the address is none that can be sent to; https://appriseit.com lists their forms")
    to = apprise.Apprise(services=[target])
    try:
        is_taken = to.notify(body=errand.body, title=errand.title, notify_type=apprise.NotifyType(errand.kind))
    except TypeError as error:
        return Answer(problem=str(error))
    if is_taken:
        return Answer()
    said = "; ".join(dict.fromkeys(reasons.said[-_REASONS_MAX:])) or "it was not taken"
    return Answer(problem=said.replace(rest, "…"))


def usual_target(address: str) -> "NotifyBase | None":
    """What apprise makes of a usual address, with one plugin loaded; None leaves it to apprise."""
    place = _PLUGINS.get(address.partition("://")[0].lower())
    if place is None:
        return None
    try:
        plugin = getattr(importlib.import_module(f"apprise.plugins.{place[0]}"), place[1])
        target: NotifyBase = plugin(**plugin.parse_url(address.replace("/#", "/%23")))  # as apprise does for channels
    except Exception:  # noqa: BLE001 - a wrong address or a plugin that has moved: the long way finds out which
        return None
    return target


def _quoted(text: str) -> str:
    from urllib.parse import quote

    return quote(text.encode("ascii", "backslashreplace"), safe="")


def main() -> None:
    """One errand from stdin, one answer to stdout."""
    errand = msgspec.json.decode(sys.stdin.buffer.read(), type=Errand)
    answer = send(errand)
    sys.stdout.buffer.write(msgspec.json.encode(answer) + b"\n")
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
