"""The slow path's client side: read and validate one request, then forward it or send an error page."""

from http import HTTPStatus

import h11
import trio

from node.core.monitoring.trace_spans import ActiveSpan, Attributes
from node.proxy.access_log_format import CLIENT_LEFT, AccessRecord
from node.proxy.errors import BadHeadError, ClientGoneError, RejectedRequestError, UpstreamLostError
from node.proxy.http1.error_pages import rejection_response
from node.proxy.http1.head_repair import repair_request_head
from node.proxy.http1.header_forwarding_rules import sane_request_id
from node.proxy.http1.header_parser import HeadScanner, RequestHead, parse_request_head
from node.proxy.published_web_ports import HEAD_BYTES_MAX, parse_leniently
from node.proxy.serving.fast_path_upstream import FastPathProgress, Handover
from node.proxy.serving.slow_path_upstream import Exchange
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import BufferedSocket, Connected, is_secure
from orca.model.ids import AllocationId, ServiceId, display_name


class ClientConnection:
    """Serves one request on the slow path.

    `received` is the data already read from the client; `handover` is the fast path's progress on the request.
    """

    def __init__(
        self, traffic: ProxyState, connected: Connected, peer: str, received: bytes, handover: FastPathProgress
    ) -> None:
        self._traffic = traffic
        self._limits = traffic.limits
        self._wire = BufferedSocket(connected, ClientGoneError, traffic.limits.stall_timeout_s)
        self._wire.buffer += received
        self._peer = peer
        self._number = connected.fileno()
        self._handover = handover if isinstance(handover, Handover) else None
        self._drawn = None if isinstance(handover, Handover) else handover
        self._exchange: Exchange | None = None
        self._refused = self._page_bytes = 0
        self._raw = b""
        self.is_elsewhere = False
        """Whether another process must serve the bytes that `run` returned."""

    async def run(self) -> bytes | None:
        """Serve the request and return the bytes that follow it, or None if the connection is finished.

        The connection is closed if this returns None or raises.
        """
        rest: bytes | None = None
        try:
            if await self._serve_one():
                rest = bytes(self._wire.buffer)
            else:
                await self._wire.close_gracefully(self._limits.linger_timeout_s)
        except ClientGoneError:
            pass  # There is no client left to respond to.
        except UpstreamLostError:
            # The response has started, so only the reset below can signal the failure.
            self._traffic.counters.broken += 1
        finally:
            if rest is None:
                if self._exchange is not None and self._exchange.has_responded:
                    self._wire.reset()
                self._wire.close()
        return rest

    async def _serve_one(self) -> bool:
        """Serve the next request and return whether the connection can be reused.

        Raises ClientGoneError, or UpstreamLostError if the response was truncated.
        """
        judge = h11.Connection(h11.SERVER, max_incomplete_event_size=self._limits.head_bytes_max)
        if not await self._has_more():
            return True
        since: float = self._traffic.clock.now()
        try:
            head = await self._read_head(judge)
        except RejectedRequestError as error:
            self._traffic.counters.requests += 1
            request_id = self._traffic.fresh_request_id()
            await self._reject(h11.Connection(h11.SERVER), error, None, request_id)
            self._log_access(None, request_id, since)
            return False
        if self._handover is None and self._traffic.is_elsewhere(head):
            self.is_elsewhere = True
            self._wire.buffer[:0] = self._raw
            if self._traffic.tracer is not None:
                self._traffic.tracer.forget(self._number)
            return True
        self._traffic.counters.requests += 1
        begun = self._handover
        request_id = begun.request_id if begun else sane_request_id(head) or self._traffic.fresh_request_id()
        since -= begun.waited_s if begun else 0.0
        exchange = Exchange(self._traffic, self._wire, judge, head, peer=self._peer, request_id=request_id)
        exchange.handover, exchange.drawn = begun, self._drawn
        exchange.raw_head = self._raw
        if self._traffic.tracer is not None:
            exchange.span = self._traffic.tracer.begin(head.first(b"traceparent"), self._number)
        self._exchange = exchange
        try:
            may_continue = await self._forward(exchange, judge, head, request_id)
        finally:
            exchange.release()
            if exchange.span is not None:
                self._end_span(exchange.span, exchange, head, since)
            self._log_access(head, request_id, since)
        self._exchange = None
        return may_continue

    async def _forward(self, exchange: Exchange, judge: h11.Connection, head: RequestHead, request_id: bytes) -> bool:
        """Forward the request or send an error page; return whether the connection can be reused."""
        try:
            return await exchange.run()
        except RejectedRequestError as error:
            if exchange.has_responded:
                raise UpstreamLostError(f"request failed after the response started: {error.reason}") from error
            if error.status >= 500:
                self._traffic.record_proxy_error(exchange.route, exchange.waited_s, head.target)
            return await self._reject(judge, error, head, request_id)
        except UpstreamLostError as error:
            if error.defect:
                self._traffic.report_invalid_response(exchange.service, error.defect)
            if exchange.has_responded:
                raise
            status = 504 if error.is_timeout else 502
            self._traffic.record_proxy_error(exchange.route, exchange.waited_s, head.target)
            reason = f"The service sent an invalid response. {error.defect}" if error.defect else ""
            page = RejectedRequestError(status, reason, may_keep_alive=exchange.is_request_read)
            return await self._reject(judge, page, head, request_id)
        except ClientGoneError:
            if exchange.route is not None and not exchange.has_responded:
                self._traffic.metrics.abandoned(exchange.service, exchange.route.name, exchange.waited_s)
            raise

    def _end_span(self, span: ActiveSpan, exchange: Exchange, head: RequestHead, since: float) -> None:
        assert self._traffic.tracer is not None, "a span requires a tracer"
        status = exchange.status if exchange.has_responded else self._refused or CLIENT_LEFT
        method = head.method.decode("ascii", "replace")
        attributes: Attributes = {
            "http.request.method": method,
            "http.response.status_code": status,
            "server.address": head.host,
            "url.path": head.target.partition("?")[0],
            "url.scheme": self._wire.scheme,
            "orca.service": str(exchange.service),
            "orca.copy": str(exchange.allocation),
        }
        name = f"{method} {display_name(exchange.service)}" if exchange.service else method
        seconds = self._traffic.clock.now() - since
        self._traffic.tracer.end(span, name, attributes, seconds=seconds, is_error=status >= 500)

    def _log_access(self, head: RequestHead | None, request_id: bytes, since: float) -> None:
        """Add the request to the access log."""
        if self._traffic.access_log is None:
            return
        exchange = self._exchange
        has_answer = exchange is not None and exchange.has_responded
        self._traffic.access_log.add(
            AccessRecord(
                ended_at_ms=self._traffic.clock.wall(),
                client=self._peer if exchange is None else exchange.origin.client,
                scheme=self._wire.scheme,
                method=b"-" if head is None else head.method,
                host="" if head is None else head.host,
                target="" if head is None else head.target,
                minor=1 if head is None else head.minor,
                lines=() if head is None else [b"%b:%b" % field for field in head.fields],
                status=exchange.status if exchange is not None and has_answer else self._refused or CLIENT_LEFT,
                sent=exchange.sent if exchange is not None and has_answer else self._page_bytes,
                seconds=self._traffic.clock.now() - since,
                request_id=request_id,
                service=ServiceId("") if exchange is None else exchange.service,
                copy=AllocationId("") if exchange is None else exchange.allocation,
            )
        )

    async def _has_more(self) -> bool:
        """Return whether a request has started, skipping one leading empty line (RFC 9112 §2.2)."""
        buffer = self._wire.buffer
        if buffer == b"\r":
            await self._wire.fill(self._limits.header_timeout_s)
        if buffer[:2] == b"\r\n":
            del buffer[:2]
        return bool(buffer)

    async def _read_head(self, judge: h11.Connection) -> RequestHead:
        """Read the next request head and validate it with both the strict parser and h11."""
        with trio.move_on_after(self._limits.header_timeout_s):
            try:
                head, raw = await self._parse_head()
            except BadHeadError as error:
                raise RejectedRequestError(error.status, error.reason) from error
            try:
                judge.receive_data(raw)
                event = judge.next_event()
            except h11.RemoteProtocolError as error:
                raise RejectedRequestError(error.error_status_hint, "This request is malformed.") from error
            assert isinstance(event, h11.Request), "h11 found no request in a complete head"
            return head
        raise RejectedRequestError(408)

    async def _parse_head(self) -> tuple[RequestHead, bytes]:
        """Return the next head, and its bytes for h11. Raises BadHeadError."""
        limits = self._limits
        may_be_lenient = self._traffic.has_lenient_route and not is_secure(self._wire.socket)
        bytes_max = max(HEAD_BYTES_MAX, limits.head_bytes_max) if may_be_lenient else limits.head_bytes_max
        raw = self._raw = await self._wire.read_head(HeadScanner(bytes_max))

        try:
            if len(raw) > limits.head_bytes_max:
                HeadScanner(limits.head_bytes_max).find_end(bytearray(raw))  # raises the error for a route
            return parse_request_head(raw, limits.head_lines_max, limits.target_bytes_max), raw
        except BadHeadError:
            if may_be_lenient:
                head, acceptable = parse_leniently(raw)
                if self._traffic.is_lenient(head):
                    return head, acceptable
            repaired = repair_request_head(raw)
            if repaired == raw or len(repaired) > limits.head_bytes_max:
                raise
        return parse_request_head(repaired, limits.head_lines_max, limits.target_bytes_max), repaired

    async def _reject(
        self, judge: h11.Connection, refusal: RejectedRequestError, head: RequestHead | None, request_id: bytes
    ) -> bool:
        """Send an error page and return whether the connection can be reused."""
        keep_alive = refusal.may_keep_alive and head is not None and head.wants_keep_alive
        keep_alive = keep_alive and not self._traffic.shutting_down.is_set()
        accept = head.first(b"accept") if head is not None else b""
        own = "" if self._exchange is None else self._exchange.pages.get(refusal.kind, "")
        fields, page = rejection_response(refusal, accept, request_id, own, self._traffic.clock.wall())
        if not keep_alive:
            fields.append((b"Connection", b"close"))
        self._traffic.counters.responses[refusal.status // 100] += 1
        phrase = HTTPStatus(refusal.status).phrase.encode("ascii")
        payload = judge.send(h11.Response(status_code=refusal.status, headers=fields, reason=phrase))
        is_bodiless = head is not None and head.method == b"HEAD"
        self._refused, self._page_bytes = refusal.status, 0 if is_bodiless else len(page)
        await self._wire.send(payload if is_bodiless else payload + page)
        return keep_alive
