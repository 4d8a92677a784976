"""Refusals in the fast lane: the same answer as the long way gives, by the same functions, for less."""

from http import HTTPStatus
from typing import Final

from node.proxy.access_lines import Served
from node.proxy.faults import ClientGoneError, RefusedRequestError
from node.proxy.pages import refusal_answer
from node.proxy.plain import PlainRequest
from node.proxy.routes import Route
from node.proxy.traffic import Traffic
from node.proxy.wires import Connected, is_secure
from orca.model.ids import AllocationId

BYTES_MAX: Final = 4096
"""A longer answer, with a page of the service's own, may not fit into the kernel's buffer at once."""


def refuse(traffic: Traffic, connected: Connected, peer: str, request: PlainRequest, route: Route) -> bool:
    """Answer `request` of the client at `peer` if the rules of `route` let it not pass, and that is known at once.

    False when nothing was said. Raises ClientGoneError when the client cannot be told.
    """
    care = route.care
    if care is None or not (care.is_plain or care.is_away) or request.has_length or traffic.ending.is_set():
        return False
    request_id = request.request_id or traffic.fresh_request_id()
    target = route.forwarded_target(request.target)
    try:
        traffic.gate.enter(care, client=peer, has_body=False, length=0, target=target).leave()
    except RefusedRequestError as error:
        refusal = error
    else:
        return False
    accept = next(iter(request.values(b"accept: ")), b"")
    own = route.pages.get(refusal.kind, "")
    fields, page = refusal_answer(refusal, accept, request_id, own, traffic.clock.wall())
    if request.is_last:
        fields.append((b"Connection", b"close"))
    if request.method == b"HEAD":
        page = b""
    phrase = HTTPStatus(refusal.status).phrase.encode("ascii")
    lines = b"".join(b"%b: %b\r\n" % field for field in fields)
    answer = b"HTTP/1.1 %d %b\r\n%b\r\n%b" % (refusal.status, phrase, lines, page)
    if len(answer) > BYTES_MAX:
        return False
    try:
        sent = connected.send(answer)
    except BlockingIOError:
        return False
    except OSError as error:
        raise ClientGoneError("the client left before it was refused") from error
    if sent < len(answer):
        raise ClientGoneError("the client does not read that it is refused")
    traffic.refused(route, refusal.status)
    if traffic.access_log is not None:
        traffic.access_log.add(
            Served(
                ended_at_ms=traffic.clock.wall(),
                client=peer,
                scheme="https" if is_secure(connected) else "http",
                method=request.method,
                host=request.host,
                target=request.target,
                minor=1,
                lines=request.lines,
                status=refusal.status,
                sent=len(page),
                seconds=0.0,
                request_id=request_id,
                service=route.service,
                copy=AllocationId(""),
            )
        )
    return True
