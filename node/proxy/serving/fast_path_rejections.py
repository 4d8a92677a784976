"""Rejections on the fast path, built with the same functions as on the slow path."""

from http import HTTPStatus
from typing import Final

from node.proxy.access_log_format import AccessRecord
from node.proxy.errors import ClientGoneError, RejectedRequestError
from node.proxy.http1.error_pages import rejection_response
from node.proxy.routing.route_table import Route
from node.proxy.serving.fast_parser import PlainRequest
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import Connected, is_secure
from orca.model.ids import AllocationId

BYTES_MAX: Final = 4096
"""A longer response, such as a custom page, may not fit in the socket buffer in one write."""


def try_reject(traffic: ProxyState, connected: Connected, peer: str, request: PlainRequest, route: Route) -> bool:
    """Send a rejection if the route's policy denies `request` and no I/O is needed to decide that.

    Returns False if nothing was sent. Raises ClientGoneError if the response cannot be delivered.
    """
    care = route.care
    if care is None or not (care.is_plain or care.is_diverted) or request.has_length or traffic.shutting_down.is_set():
        return False
    request_id = request.request_id or traffic.fresh_request_id()
    target = route.forwarded_target(request.target)
    try:
        traffic.access_control.admit_local(care, client=peer, has_body=False, length=0, target=target).release()
    except RejectedRequestError as error:
        refusal = error
    else:
        return False
    head, page = encode_rejection(traffic, refusal, request, request_id, route, is_last=request.is_last)
    answer = head + page
    if len(answer) > BYTES_MAX:
        return False
    try:
        sent = connected.send(answer)
    except BlockingIOError:
        return False
    except OSError as error:
        raise ClientGoneError("client disconnected before the error response") from error
    if sent < len(answer):
        raise ClientGoneError("client is not reading the error response")
    traffic.record_rejection(route, refusal.status, request.target)
    if traffic.access_log is not None:
        traffic.access_log.add(
            AccessRecord(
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


def encode_rejection(
    traffic: ProxyState,
    refusal: RejectedRequestError,
    request: PlainRequest,
    request_id: bytes,
    route: Route,
    *,
    is_last: bool,
) -> tuple[bytes, bytes]:
    """Return the head and the body of the response to a rejected request."""
    accept = next(iter(request.values(b"accept: ")), b"")
    own = route.pages.get(refusal.kind, "")
    fields, page = rejection_response(refusal, accept, request_id, own, traffic.clock.wall())
    if is_last:
        fields.append((b"Connection", b"close"))
    phrase = HTTPStatus(refusal.status).phrase.encode("ascii")
    lines = b"".join(b"%b: %b\r\n" % field for field in fields)
    head = b"HTTP/1.1 %d %b\r\n%b\r\n" % (refusal.status, phrase, lines)
    return head, b"" if request.method == b"HEAD" else page
