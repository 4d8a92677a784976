"""One request of a client, the long way: its head read and judged, then carried, or refused with a page."""

from http import HTTPStatus

import h11
import trio

from node.proxy.access_lines import CLIENT_LEFT, Served
from node.proxy.carriage import Handover, HeadStart
from node.proxy.exchange import Exchange
from node.proxy.faults import (
    BadHeadError,
    ClientGoneError,
    RefusedRequestError,
    UpstreamLostError,
)
from node.proxy.forwarding import sane_request_id
from node.proxy.heads import HeadScanner, RequestHead, parse_request_head
from node.proxy.pages import refusal_answer
from node.proxy.traffic import Traffic
from node.proxy.wires import Connected, Wire
from node.telemetry.spans import Attributes, Following
from orca.model.ids import AllocationId, ServiceId, display_name


class ClientConnection:
    """Has one request of a client answered, the long way. `received` is what the client has sent already.

    `handover` is what the lane has done for the first request in it.
    """

    def __init__(self, traffic: Traffic, connected: Connected, peer: str, received: bytes, handover: HeadStart) -> None:
        self._traffic = traffic
        self._limits = traffic.limits
        self._wire = Wire(connected, ClientGoneError, traffic.limits.stall_timeout_s)
        self._wire.buffer += received
        self._peer = peer
        self._number = connected.fileno()
        self._handover = handover if isinstance(handover, Handover) else None
        self._drawn = None if isinstance(handover, Handover) else handover
        self._exchange: Exchange | None = None
        self._refused = self._page_bytes = 0
        self._raw = b""
        self.is_elsewhere = False
        """Whether another process is to serve what `run` has given back."""

    async def run(self) -> bytes | None:
        """What the client has sent after its request when another one may follow; None when the connection is over.

        It is closed then, and whenever this raises.
        """
        rest: bytes | None = None
        try:
            if await self._serve_one():
                rest = bytes(self._wire.buffer)
            else:
                await self._wire.close_gently(self._limits.linger_timeout_s)
        except ClientGoneError:
            pass  # Nobody is left to tell.
        except UpstreamLostError:
            # Part of an answer is out: only the reset below says that the rest will not come.
            self._traffic.counters.broken += 1
        finally:
            if rest is None:
                if self._exchange is not None and self._exchange.has_answered:
                    self._wire.reset()
                self._wire.close()
        return rest

    async def _serve_one(self) -> bool:
        """Answer the next request; True when another may follow.

        Raises ClientGoneError, and UpstreamLostError when an answer broke off.
        """
        judge = h11.Connection(h11.SERVER, max_incomplete_event_size=self._limits.head_bytes_max)
        if not await self._has_more():
            return True
        since = self._traffic.clock.now()
        try:
            head = await self._read_head(judge)
        except RefusedRequestError as error:
            self._traffic.counters.requests += 1
            request_id = self._traffic.fresh_request_id()
            await self._refuse(h11.Connection(h11.SERVER), error, None, request_id)
            self._note(None, request_id, since)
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
        exchange = Exchange(self._traffic, self._wire, judge, head, peer=self._peer, request_id=request_id)
        exchange.handover, exchange.drawn = begun, self._drawn
        if self._traffic.tracer is not None:
            exchange.span = self._traffic.tracer.begin(head.first(b"traceparent"), self._number)
        self._exchange = exchange
        try:
            may_continue = await self._carry(exchange, judge, head, request_id)
        finally:
            exchange.leave()
            if exchange.span is not None:
                self._end_span(exchange.span, exchange, head, since)
            self._note(head, request_id, since - (begun.waited_s if begun else 0.0))
        self._exchange = None
        return may_continue

    async def _carry(self, exchange: Exchange, judge: h11.Connection, head: RequestHead, request_id: bytes) -> bool:
        """Have the request answered by a copy, or else by a page; True when another may follow."""
        try:
            return await exchange.run()
        except RefusedRequestError as error:
            if exchange.has_answered:
                raise UpstreamLostError(f"the request went wrong after its answer began: {error.reason}") from error
            if error.status >= 500:
                self._traffic.failed(exchange.route)
            return await self._refuse(judge, error, head, request_id)
        except UpstreamLostError as error:
            if exchange.has_answered:
                raise
            status = 504 if error.is_timeout else 502
            self._traffic.failed(exchange.route)
            page = RefusedRequestError(status, may_keep_alive=exchange.is_request_read)
            return await self._refuse(judge, page, head, request_id)

    def _end_span(self, span: Following, exchange: Exchange, head: RequestHead, since: float) -> None:
        """Tell the tracer how it went."""
        assert self._traffic.tracer is not None, "it began the span"
        status = exchange.status if exchange.has_answered else self._refused or CLIENT_LEFT
        method = head.method.decode("ascii", "replace")
        attributes: Attributes = {
            "http.request.method": method,
            "http.response.status_code": status,
            "server.address": head.host,
            "url.path": head.target.partition("?")[0],
            "url.scheme": self._wire.scheme,
            "orca.service": str(exchange.service),
            "orca.copy": str(exchange.copy),
        }
        name = f"{method} {display_name(exchange.service)}" if exchange.service else method
        seconds = self._traffic.clock.now() - since
        self._traffic.tracer.end(span, name, attributes, seconds=seconds, is_error=status >= 500)

    def _note(self, head: RequestHead | None, request_id: bytes, since: float) -> None:
        """Tell the access log how it went."""
        if self._traffic.access_log is None:
            return
        exchange = self._exchange
        has_answer = exchange is not None and exchange.has_answered
        self._traffic.access_log.add(
            Served(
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
                copy=AllocationId("") if exchange is None else exchange.copy,
            )
        )

    async def _has_more(self) -> bool:
        """Whether a request has begun; one empty line before it is forgiven (RFC 9112 §2.2)."""
        buffer = self._wire.buffer
        if buffer == b"\r":
            await self._wire.fill(self._limits.header_timeout_s)
        if buffer[:2] == b"\r\n":
            del buffer[:2]
        return bool(buffer)

    async def _read_head(self, judge: h11.Connection) -> RequestHead:
        """The next request's head, accepted by the strict reading and by h11."""
        with trio.move_on_after(self._limits.header_timeout_s):
            try:
                raw = self._raw = await self._wire.read_head(HeadScanner(self._limits.head_bytes_max))
                head = parse_request_head(raw, self._limits.head_lines_max, self._limits.target_bytes_max)
            except BadHeadError as error:
                raise RefusedRequestError(error.status, error.reason) from error
            try:
                judge.receive_data(raw)
                event = judge.next_event()
            except h11.RemoteProtocolError as error:
                raise RefusedRequestError(error.error_status_hint, "This request is malformed.") from error
            assert isinstance(event, h11.Request), "h11 saw no request in a head that ends with an empty line"
            return head
        raise RefusedRequestError(408)

    async def _refuse(
        self, judge: h11.Connection, refusal: RefusedRequestError, head: RequestHead | None, request_id: bytes
    ) -> bool:
        """Answer with a page; True when the connection may go on."""
        keep_alive = refusal.may_keep_alive and head is not None and head.wants_keep_alive
        keep_alive = keep_alive and not self._traffic.ending.is_set()
        accept = head.first(b"accept") if head is not None else b""
        own = "" if self._exchange is None else self._exchange.pages.get(refusal.kind, "")
        fields, page = refusal_answer(refusal, accept, request_id, own, self._traffic.clock.wall())
        if not keep_alive:
            fields.append((b"Connection", b"close"))
        self._traffic.counters.responses[refusal.status // 100] += 1
        phrase = HTTPStatus(refusal.status).phrase.encode("ascii")
        payload = judge.send(h11.Response(status_code=refusal.status, headers=fields, reason=phrase))
        is_bodiless = head is not None and head.method == b"HEAD"
        self._refused, self._page_bytes = refusal.status, 0 if is_bodiless else len(page)
        await self._wire.send(payload if is_bodiless else payload + page)
        return keep_alive
