"""The slow path's upstream side: forward one request and relay its response."""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from ipaddress import ip_address

import h11
import trio
from msgspec.structs import replace

from node.core.monitoring.trace_spans import ActiveSpan
from node.proxy.access.access_control import Admission
from node.proxy.byte_relay import run_tunnel
from node.proxy.errors import (
    AuthDeniedError,
    BadBodyError,
    BadHeadError,
    ClientGoneError,
    PasswordWantedError,
    RejectedRequestError,
    UpstreamLostError,
)
from node.proxy.holding.cacheability import is_cacheable
from node.proxy.http1.body_framing import BodyReader, encode_chunk, last_chunk, make_reader
from node.proxy.http1.compression import Gzip, accepts_gzip, compressed_fields, is_compressible
from node.proxy.http1.head_repair import repair_response_head
from node.proxy.http1.header_forwarding_rules import (
    is_replayable,
    is_requested_upgrade,
    may_reuse_after,
    request_fields,
    request_trailers,
    response_fields,
    without,
)
from node.proxy.http1.header_parser import (
    Field,
    Framing,
    RequestHead,
    ResponseHead,
    ResponseScanner,
    parse_response_head,
)
from node.proxy.output_hold import UploadPacer, read_ahead, unconfirmed
from node.proxy.published_web_ports import ForGate, as_sent
from node.proxy.routing.request_queue import QueueDeadline
from node.proxy.routing.route_policy import RoutePolicy, cookie_in
from node.proxy.routing.route_table import Route, Target
from node.proxy.serving.fast_path_upstream import Handover
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import BufferedSocket, is_secure
from orca.errors import OrcaError
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, ServiceId
from orca.model.ingress.published_ports import WEB_PORTS

_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


class Exchange:
    """Forwards one request; created by a connection and run once.

    `judge` is the client's h11 connection, which has parsed the request and serializes the response heads.
    `has_responded` is set just before the final response starts; after that, a failure can only abort it.
    """

    _pacer: UploadPacer | None = None
    """Set if the body did not arrive with the head."""
    _upload_ended: trio.Event | None = None
    """Exists if a task sends the body, and is set once the client's next bytes are not for that task."""
    _has_sent_piece = False

    def __init__(
        self,
        traffic: ProxyState,
        client: BufferedSocket,
        judge: h11.Connection,
        head: RequestHead,
        *,
        peer: str,
        request_id: bytes,
    ) -> None:
        self.has_responded = False
        self.span: ActiveSpan | None = None
        """Set if the request is traced; the upstream sees it as the parent span."""
        self.handover: Handover | None = None
        """Set if the fast path has already sent the request."""
        self.drawn: Target | None = None
        """Set if the fast path chose a target but had no connection to it."""
        self.raw_head = b""
        self._published_target: Target | None = None
        self._traffic = traffic
        self._limits = traffic.limits
        self._client = client
        self._client_h11 = judge
        self._head = head
        self.origin = traffic.origin_of(head.fields, peer, client.socket)
        self._peer = peer
        self._request_id = request_id
        self._body: BodyReader = make_reader(head.framing, head.length)
        self._keep_alive = head.wants_keep_alive
        self._is_uploaded = False
        self._upload_failure: RejectedRequestError | ClientGoneError | None = None
        self._head_scope = trio.CancelScope()
        self._watch_scope = trio.CancelScope()
        self._queue_deadline = QueueDeadline()
        self._shut_route: Route | None = None  # set if the request has waited for an update
        self._has_waited = False
        self._since: float = traffic.clock.now()
        self.route: Route | None = None
        self.service = ServiceId("")
        """The target service; empty until the request is routed."""
        self.pages: Mapping[str, str] = {}
        """The service's custom error pages."""
        self.allocation = AllocationId("")
        """The replica that was tried last."""
        self.status = self.sent = 0
        """The response status (0 if none) and the body bytes sent to the client."""
        self._policy: RoutePolicy | None = None
        self._admission = Admission()
        self._cookie = b""
        self._gzip: Gzip | None = None
        self._hold: WriteHold | None = None
        """From the route that chose the present target; None if the response need not wait for a standby."""
        self._withheld: Callable[[], bytes] | None = None
        """Returns a fully read response, which the client gets after its confirmation."""
        self._is_confirming = False
        self._received = 0
        self._body_bytes_max = math.inf
        self._response_timeout_s = traffic.limits.response_timeout_s
        self._stall_timeout_s = traffic.limits.stall_timeout_s
        self._tunnel_idle_timeout_s = traffic.limits.tunnel_idle_timeout_s

    @property
    def is_request_read(self) -> bool:
        """Whether the request body has been fully read."""
        return self._body.is_over

    @property
    def waited_s(self) -> float:
        """How long the client has waited, including any time on the fast path."""
        return self._traffic.clock.now() - self._since

    async def run(self) -> bool:
        """Try targets until one responds, and return whether the client connection can be reused.

        Waits for a table change while no replica is ready or all refuse connections. Raises RejectedRequestError (404,
        503, a malformed body or unconfirmed writes), UpstreamLostError and ClientGoneError.
        """
        while True:
            try:
                return await self._try_targets()
            except RejectedRequestError:
                if not self._may_read_again():
                    raise
            self._traffic.counters.retries += 1
            self._is_confirming = False
            self._withheld = None

    def _may_read_again(self) -> bool:
        """Return whether a read was not confirmed, and would now get another hold, as after a switchover."""
        is_unconfirmed = self._is_confirming and self._hold is not None and not self.has_responded
        return is_unconfirmed and self._may_replay and self._present_hold() != self._hold

    def _present_hold(self) -> WriteHold | None:
        head = self._head
        return self._traffic.present_hold(head.method, head.host, head.path, head)

    async def _try_targets(self) -> bool:
        proof = None if self.handover else self._traffic.acme_challenges.file(self._head.path)
        if proof is not None:
            raise RejectedRequestError(200, may_keep_alive=not self._head.has_body, page=(b"text/plain", proof))
        tried: list[AllocationId] = []
        failure: UpstreamLostError | None = None
        while len(tried) < self._limits.attempts_max:
            begun = self.handover
            route = begun.route if begun else self._traffic.route_for(self._head)
            self.route, self.service, self.pages = route, route.service, route.pages
            if begun:
                self._since -= begun.waited_s
                self._adopt_policy(route.care, begun.visit)
            elif route.to_https or route.has_automatic_redirect or route.care is not None:
                await self._admit(route)
            target = begun.target if begun else self._choose(route, tried)
            if target is None:
                if not await self._wait(route, has_tried=bool(tried)):
                    break
                tried.clear()
                continue
            self._hold = route.hold_for(self._head.method)
            if failure is not None and not (
                self._is_safe_to_retry(failure) and self._traffic.may_retry(is_unsent=failure.is_unsent)
            ):
                break
            tried.append(target.allocation)
            self.allocation = target.allocation
            with self._traffic.serving(target.allocation) as scope:
                try:
                    return await self._try_target(route, target)
                except UpstreamLostError as error:
                    failure = error
                finally:
                    self._count_if_unanswered(route)
            self._record_failure(target, failure, is_drained=scope.cancelled_caught)
            assert failure is not None, "attempt ended without a response or an error"
            if not self._is_safe_to_retry(failure):
                break
        if failure is None:
            raise RejectedRequestError(503, may_keep_alive=not self._head.has_body)
        raise failure

    def _record_failure(self, target: Target, failure: UpstreamLostError | None, *, is_drained: bool) -> None:
        """Count a failed attempt against `target`, and raise the error for the client if a drain ended it."""
        if self._is_confirming:  # The drain cut that wait short, which is not the replica's fault.
            raise unconfirmed(may_keep_alive=False)
        self._traffic.record_upstream_error(target.allocation, has_refused=failure is not None and failure.is_unsent)
        if is_drained:
            raise UpstreamLostError("upstream was drained")

    @property
    def _may_replay(self) -> bool:
        """Whether the request may be sent twice. A held write may already have changed data that fails over."""
        return self._write_hold is None and is_replayable(self._head)

    @property
    def _write_hold(self) -> WriteHold | None:
        """The request's hold, unless it is a read's."""
        return None if self._hold is None or self._hold.is_read else self._hold

    def _is_safe_to_retry(self, failure: UpstreamLostError) -> bool:
        return failure.is_unsent or (failure.is_silent and self._may_replay)

    def _count_if_unanswered(self, route: Route) -> None:
        if not self.has_responded:
            self._traffic.metrics.unanswered(route.service, route.name, self.waited_s)

    async def _admit(self, route: Route) -> None:
        """Apply the route's redirects and access control; a retry is not checked again.

        Raises RejectedRequestError if the request is redirected or denied.
        """
        if route.is_published and is_secure(self._client.socket):  # the service publishes port 80, not this one
            raise RejectedRequestError(404, may_keep_alive=not self._head.has_body)
        if not self.origin.is_secure and self._traffic.should_redirect(route, self._head.host, self._head.fields):
            place = self._traffic.https_url(self._head)
            if place is not None:
                raise RejectedRequestError(308, may_keep_alive=not self._head.has_body, location=place)
        if route.care is None:
            return
        if route.is_shut and route.care.rules.ask is not None:
            return  # The auth service may be part of the project, so the check follows the opening.
        if self._policy is not None:
            # The release that the request has waited for may admit fewer clients.
            if self._shut_route is None or self._policy.rules == route.care.rules:
                return
            self.release()
            self._admission = Admission()

        care = self._policy = route.care
        try:
            visit = await self._traffic.access_control.admit(
                care,
                route.service,
                self._head,
                client=self.origin.client,
                scheme="https" if self.origin.is_secure else "http",
                target=route.forwarded_target(self._head.target),
            )
        except PasswordWantedError:
            self._require_secure_connection()
            raise
        except AuthDeniedError:
            # The auth service may be part of the project, and its response may begin a session.
            if (hold := route.hold_for(self._head.method)) is not None:
                await self._confirm(hold)
            raise
        self._adopt_policy(care, visit)

    def _require_secure_connection(self) -> None:
        """Raise RejectedRequestError if the client would send its password across a network in clear text."""
        if self.origin.is_secure or ip_address(self.origin.client.partition("%")[0]).is_loopback:
            return
        may_keep_alive = not self._head.has_body
        place = self._traffic.https_url(self._head, allows_address=True)
        if place is None:
            reason = "This address needs a password, so it is served only over HTTPS."
            raise RejectedRequestError(403, reason, may_keep_alive=may_keep_alive)
        raise RejectedRequestError(308, may_keep_alive=may_keep_alive, location=place)

    def _adopt_policy(self, care: RoutePolicy | None, visit: Admission | None) -> None:
        """Adopt the policy of the route that admitted the request."""
        if visit is not None:
            self._admission = visit
        if care is None:
            return
        self._policy, rules = care, care.rules
        if rules.sticky is not None:
            self._cookie = cookie_in(self._head.all(b"cookie"), rules.sticky)
        if rules.body_bytes_max is not None:
            self._body_bytes_max = rules.body_bytes_max
        if rules.timeout_s is not None:
            self._response_timeout_s = rules.timeout_s
            self._stall_timeout_s = max(self._stall_timeout_s, rules.timeout_s)
            self._tunnel_idle_timeout_s = max(self._tunnel_idle_timeout_s, rules.timeout_s)

    def release(self) -> None:
        """Release the request's concurrency slot."""
        self._admission.release()

    def _choose(self, route: Route, tried: Sequence[AllocationId]) -> Target | None:
        drawn, self.drawn = self.drawn, None
        return self._traffic.choose(route, tried, self._cookie, has_waited=self._has_waited, drawn=drawn)

    async def _wait(self, route: Route, *, has_tried: bool) -> bool:
        """Wait for the end of an update, or else for a replica; return False on timeout."""
        if not route.is_shut:
            if self._shut_route is not None:  # all who have waited arrive at once
                route = replace(route, queue_max=self._shut_route.queue_max)
            return await self._wait_for_replica(route, has_tried=has_tried)

        self._shut_route = route
        try:
            return await self._wait_for_replica(route, has_tried=False)
        finally:
            self._since = self._traffic.clock.now()  # the wait says nothing about the service's latency

    async def _wait_for_replica(self, route: Route, *, has_tried: bool) -> bool:
        """Wait for a replica that can take the request; return False on timeout.

        If replicas are ready but none was tried, all are at their concurrency limit. Replicas that refuse connections
        have usually just died, so a new table is expected shortly. Raises RejectedRequestError if the circuit breaker
        is open, and ClientGoneError if the client disconnects.
        """
        if shut_s := self._traffic.breaker_open_s(route):
            raise RejectedRequestError(503, may_keep_alive=not self._head.has_body, retry_after_s=shut_s)
        patience_s = min(route.queue_timeout_s, self._limits.refused_patience_s if has_tried else math.inf)
        deadline = min(self._queue_deadline.after(route.queue_timeout_s), trio.current_time() + patience_s)
        has_replica = has_left = False

        async def watch() -> None:
            nonlocal has_left
            await self._client.wait_reset()
            has_left = True
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            for_room = bool(route.targets) and not has_tried
            has_replica = await self._traffic.wait_for_replica(self._head, route, deadline, for_room=for_room)
            nursery.cancel_scope.cancel()
        if has_left:
            raise self._client.reset_error()
        self._has_waited = has_replica
        return has_replica

    async def _try_target(self, route: Route, target: Target) -> bool:
        self._published_target = target.for_client(self._peer, WEB_PORTS["http"]) if route.is_published else None
        if self._published_target is None:
            return await self._connect_and_send(route, target)
        with self._traffic.serving_published_port():
            return await self._connect_and_send(route, self._published_target)

    async def _connect_and_send(self, route: Route, target: Target) -> bool:
        may_replay = self._may_replay
        wire = self.handover.wire if self.handover else self._traffic.pool.take(target, is_replayable=may_replay)
        if wire is not None:
            try:
                return await self._round_trip(wire, route, target)
            except UpstreamLostError as error:
                # A pooled connection can die at any time, even if the target is healthy.
                if not (wire.was_kept and error.is_silent and may_replay):
                    raise
                self._traffic.counters.retries += 1
        wire = await self._traffic.pool.connect(target)
        return await self._round_trip(wire, route, target)

    async def _round_trip(self, wire: BufferedSocket, route: Route, target: Target) -> bool:
        """Send the request over `wire` and relay the response, then pool or close `wire`."""
        try:
            is_reusable = await self._send_and_relay(wire, route, target)
        except BaseException:
            wire.reset()
            raise
        finally:
            wire.partner = None
        if is_reusable:
            self._traffic.pool.put(target, wire)
        else:
            wire.close()
        # Only now, because the pool must know how long a connection has really been idle.
        if self._withheld is not None:
            await self._confirm(self._output_hold())
            if self._pacer is not None:
                self._pacer.on_response_confirmed()
            await self._client.send(self._withheld())
        return self._keep_alive and self.is_request_read

    async def _send_and_relay(self, wire: BufferedSocket, route: Route, target: Target) -> bool:
        pilot = h11.Connection(h11.CLIENT)
        self._head_scope, self._watch_scope = trio.CancelScope(), trio.CancelScope()
        payload = self._request_bytes(pilot, route, target)
        begun, self.handover = self.handover, None
        if begun is not None:
            self._buffered_body()  # already sent with the head
            return await self._send_then_relay(wire, pilot, begun.unsent, begun.waited_s)
        if self._head.expects_continue and self._head.has_body:
            await wire.send(payload)
            early = await self._await_continue(wire, pilot)
            if early is not None:
                self._keep_alive = False
                return await self._relay_response(wire, early)
            payload = b""
        if self._head.has_body:
            payload += self._buffered_body()
        if not self._head.has_body or self._is_uploaded:
            return await self._send_then_relay(wire, pilot, payload)
        return await self._stream_both_ways(wire, pilot, payload)

    def _request_bytes(self, pilot: h11.Connection, route: Route, target: Target) -> bytes:
        address = f"[{target.host}]" if ":" in target.host else target.host
        is_stripped = route.strip_path and self._head.target != "*"
        fields = request_fields(
            self._head,
            self.origin,
            request_id=self._request_id,
            prefix=route.prefix if is_stripped else "",
            host=f"{address}:{target.host_port}",
        )
        if route.is_published:
            pilot.send(h11.Request(method=self._head.method, target="/", headers=fields))  # to judge the response
            return as_sent(self.raw_head, self._head)
        if self._policy is not None:
            if self._admission.cut:
                fields = [*without(fields, self._admission.cut), *self._admission.fields]
            if self._policy.request_changes is not None:
                fields = self._policy.request_changes.apply(fields)
        if self.span is not None:
            fields = self.span.propagate(fields)
        forwarded = route.forwarded_target(self._head.target)
        return pilot.send(h11.Request(method=self._head.method, target=forwarded, headers=fields))

    def _buffered_body(self) -> bytes:
        """Return the buffered part of the body, framed. For most requests this is the whole body."""
        payload = self._take_upload()
        if self._body.is_over:
            self._is_uploaded = True
            if self._head.framing is Framing.CHUNKED:
                payload += self._last_chunk()
        return payload

    def _last_chunk(self) -> bytes:
        """Encode the final chunk; trailers cannot reintroduce a header that the policy removed."""
        changes = None if self._policy is None else self._policy.request_changes
        cut = (*self._admission.cut, *(() if changes is None else changes.cut))
        return last_chunk(without(request_trailers(self._head, self._body.trailers), cut))

    def _take_upload(self) -> bytes:
        try:
            piece = self._body.take(self._client.buffer)
        except BadBodyError as error:
            raise RejectedRequestError(400, "The request body is malformed.") from error
        self._received += len(piece)
        if self._received > self._body_bytes_max:
            raise RejectedRequestError(413)
        return encode_chunk(piece) if piece and self._head.framing is Framing.CHUNKED else piece

    async def _await_continue(self, wire: BufferedSocket, pilot: h11.Connection) -> ResponseHead | None:
        """Wait for 100 Continue; return the upstream's final response if it declines the body."""
        answer = None
        with trio.move_on_after(self._limits.continue_timeout_s):
            answer = await self._read_response_head(wire, pilot, stop_at_continue=True)
            if answer is not None:
                return answer
        self._is_confirming = False  # an interim response that was still waiting is left out
        await self._client.send(_CONTINUE)
        return None

    async def _send_then_relay(
        self, wire: BufferedSocket, pilot: h11.Connection, payload: bytes, waited_s: float = 0.0
    ) -> bool:
        self._is_uploaded = True
        send_failure: UpstreamLostError | None = None
        try:
            await wire.send(payload)
        except UpstreamLostError as error:
            # The upstream may have responded before it stopped reading.
            send_failure = error
        self._head_scope.deadline = trio.current_time() + self._response_timeout_s - waited_s
        wire.partner = self._client  # not read again until the response is sent
        answer = await self._wait_for_response(wire, pilot)
        return await self._relay_response(wire, answer) and send_failure is None

    async def _stream_both_ways(self, wire: BufferedSocket, pilot: h11.Connection, payload: bytes) -> bool:
        """Upload the request body while relaying the response."""
        failure: UpstreamLostError | ClientGoneError | RejectedRequestError | None = None
        is_reusable = False
        pacer = self._traffic.upload_pacer(self._client, self._write_hold)
        self._pacer = pacer
        self._upload_ended = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._upload, wire, payload, pacer, nursery.cancel_scope)
            try:
                answer = await self._wait_for_response(wire, pilot)
                # The rest of the response may wait for the rest of the body, so pauses would use up its stall timeout.
                pacer.stop()
                is_reusable = await self._relay_response(wire, answer)
            except (UpstreamLostError, ClientGoneError, RejectedRequestError) as error:
                failure = error
            nursery.cancel_scope.cancel()
        if self._upload_failure is not None:
            raise self._upload_failure
        if failure is not None:
            raise failure
        return is_reusable and self._is_uploaded

    async def _upload(
        self, wire: BufferedSocket, payload: bytes, pacer: UploadPacer, exchange_scope: trio.CancelScope
    ) -> None:
        try:
            if payload:
                await wire.send(payload)
            while not self._body.is_over:
                received_before = self._received
                piece = self._take_upload()
                if piece:
                    await pacer.admit(self._received - received_before)  # the app does not store a chunk's framing
                    await wire.send(piece)
                elif not self._body.is_over and not await self._client.fill(self._stall_timeout_s):
                    self._upload_failure = ClientGoneError("client disconnected during the request body")
                    break
            else:
                if self._head.framing is Framing.CHUNKED:
                    await wire.send(self._last_chunk())
                self._is_uploaded = True
        except UpstreamLostError:
            pass  # The upstream may have responded before it stopped reading, so wait for a response.
        except RejectedRequestError as error:
            self._upload_failure = error
        except ClientGoneError as error:
            self._upload_failure = RejectedRequestError(408) if error.is_timeout else error
        self._head_scope.deadline = trio.current_time() + self._response_timeout_s
        if self._upload_failure is None:
            assert self._upload_ended is not None, "only `_stream_both_ways` starts an upload"
            self._upload_ended.set()
            with self._watch_scope:
                await self._client.wait_reset()
                self._upload_failure = ClientGoneError("client reset the connection")
        if self._upload_failure is not None:
            exchange_scope.cancel()

    async def _wait_for_response(self, wire: BufferedSocket, pilot: h11.Connection) -> ResponseHead:
        answer = None
        with self._head_scope:
            answer = await self._read_response_head(wire, pilot)
        if answer is None:
            raise UpstreamLostError(f"no response within {self._response_timeout_s:g} s", is_timeout=True)
        return answer

    async def _read_response_head(
        self, wire: BufferedSocket, pilot: h11.Connection, *, stop_at_continue: bool = False
    ) -> ResponseHead | None:
        """Read the final head or a 101, relaying interim ones. With `stop_at_continue`, return None on a 100."""
        for _ in range(self._limits.interim_max):
            try:
                raw = await wire.read_head(ResponseScanner(self._limits.response_head_bytes_max))
                try:
                    answer = parse_response_head(raw, self._head.method)
                except BadHeadError:
                    raw = repair_response_head(raw)
                    answer = parse_response_head(raw, self._head.method)
                pilot.receive_data(raw)
                pilot.next_event()
            except BadHeadError as error:
                raise _invalid_response(error.reason) from error
            except h11.RemoteProtocolError as error:
                raise _invalid_response("Its status or its headers do not fit the request.") from error
            except UpstreamLostError as error:
                raise UpstreamLostError(
                    error.reason, is_timeout=error.is_timeout, is_silent=not wire.has_received
                ) from error
            if answer.status == 101 and not is_requested_upgrade(answer, self._head):
                raise _invalid_response("It switches to a protocol that was not requested.")
            if answer.status >= 200 or answer.status == 101:
                return answer
            if answer.status == 100 and stop_at_continue:
                return None
            await self._pass_interim(answer)
        raise _invalid_response("It has too many interim responses.")

    async def _pass_interim(self, answer: ResponseHead) -> None:
        if answer.status != 100 and self._head.minor == 1:
            if self._hold is not None:
                await self._confirm(self._output_hold())
            fields = response_fields(answer, self._head, request_id=self._request_id)
            interim = h11.InformationalResponse(status_code=answer.status, headers=fields, reason=answer.reason)
            # The response deadline must not interrupt a partly sent interim response.
            with trio.CancelScope(shield=True):
                await self._client.send(self._client_h11.send(interim))

    async def _relay_response(self, wire: BufferedSocket, answer: ResponseHead) -> bool:
        """Send what is not withheld of `answer` and its body to the client; return whether `wire` can be reused."""
        assert self.route is not None, "response without a route"
        is_held = self._must_hold(self.route, answer)
        if is_held and answer.status < 500 and self.allocation in self._traffic.outliers.failing:
            self._traffic.record_recovery(self.service, self.allocation)  # whether or not the confirmation succeeds
        if answer.status == 101:
            if is_held:
                await self._confirm(self._output_hold())
            await self._switch_protocols(wire, answer)
            return False
        body = make_reader(answer.framing, answer.length, is_response=True)
        if is_held:
            await self._relay_held(wire, answer, body)
            if self._withheld is None:
                return False  # it has been idle while the stream's end waited, and the server may be closing it
        else:
            await self._relay_body(wire, answer, body, self._start_response(answer), self._send_unheld)
        if self.route.is_published and not self._head.wants_keep_alive:
            return False  # the app has seen the client's wish to close
        return answer.is_keep_alive and not wire.buffer and may_reuse_after(self._head)

    def _must_hold(self, route: Route, answer: ResponseHead) -> bool:
        if self._hold is None:
            return False
        if route.is_published or not self._hold.is_read or answer.status == 101:
            return True
        has_credentials = bool(self._head.all(b"authorization"))
        return not is_cacheable(self._head.method, answer.fields, has_credentials=has_credentials)

    async def _send_unheld(self, piece: bytes) -> None:
        """Send a piece of a response that is not held. A stream ends if its route begins to hold, as a tunnel does."""
        assert self.route is not None, "response without a route"
        if self._has_sent_piece and self._traffic.has_begun_to_hold(self.route) and self._present_hold() is not None:
            raise ClientGoneError("the service has begun to fail over")
        self._has_sent_piece = True
        await self._client.send(piece)

    async def _relay_held(self, wire: BufferedSocket, answer: ResponseHead, body: BodyReader) -> None:
        """Withhold the whole response if it arrives promptly. Otherwise stream it, and confirm each piece."""
        start = await read_ahead(wire, body)

        def beginning() -> bytes:
            return self._start_response(answer) + self._encode(answer, body, start)

        if body.is_over:
            self._withheld = beginning
            return
        await self._confirm(self._output_hold())
        # For an HTTP/1.0 client, an orderly close would complete the response.
        self._client.set_reset_on_close(is_on=True)
        await self._client.send(beginning())

        # Any piece may acknowledge a write, as the messages of a gRPC stream do.
        output = self._traffic.held_output(self._client, self._output_hold())
        await output.relay(lambda: self._relay_body(wire, answer, body, b"", output.send))

    def _output_hold(self) -> WriteHold:
        """Return the hold of the present response. A published port makes no exception for reads."""
        assert self.route is not None, "response without a route"
        hold = self.route.hold if self.route.is_published else self._hold
        assert hold is not None, "only a route that holds output confirms it"
        return hold

    async def _confirm(self, hold: WriteHold) -> None:
        """Wait until a standby has everything that was written so far. Raises RejectedRequestError."""
        self._is_confirming = True
        try:
            await self._traffic.confirmations.confirm(hold)
        except OrcaError as error:
            raise unconfirmed(may_keep_alive=self.is_request_read) from error
        self._is_confirming = False

    async def _switch_protocols(self, wire: BufferedSocket, answer: ResponseHead) -> None:
        """Send the 101 and relay bytes until either side closes.

        An app may switch before it has the whole body. The client's new protocol begins after that (RFC 9110 §7.8).
        """
        switch = h11.InformationalResponse(status_code=101, headers=self._commit_to(answer), reason=answer.reason)
        await self._client.send(self._client_h11.send(switch))
        self._keep_alive = False
        # The tunnel reads from the client from now on.
        wire.partner = None
        self._watch_scope.cancel()
        assert self.route is not None, "response without a route"
        if (target := self._published_target) is not None:
            # What came with the two heads was read before the confirmation of the 101.
            await self._client.send(bytes(wire.buffer))
            if self._upload_ended is not None:
                await self._upload_ended.wait()
            await wire.send(bytes(self._client.buffer))
            client = ForGate(listen=target.listen, peer=self._peer, target=target, hold=self.route.hold)
            self._traffic.pass_to_gate(client, [self._client.detach(), wire.detach()])
            return

        tunnel_hold = self._traffic.tunnel_hold(
            self._client, self.route.hold, lambda: self._traffic.is_held(self._head)
        )
        idle_s = self._tunnel_idle_timeout_s
        if not await run_tunnel(self._client, wire, idle_s, tunnel_hold, input_after=self._upload_ended):
            self._client.reset()
            raise ClientGoneError("tunnel was interrupted")

    def _start_response(self, answer: ResponseHead) -> bytes:
        """Return the head of the final response, which no error page can replace from now on."""
        fields = self._commit_to(answer)
        self._keep_alive = self._keep_alive and not self._traffic.shutting_down.is_set()
        if not self._keep_alive:
            fields.append((b"Connection", b"close"))
        return self._client_h11.send(h11.Response(status_code=answer.status, headers=fields, reason=answer.reason))

    def _commit_to(self, answer: ResponseHead) -> list[Field]:
        """Record `answer` as the response to the request, and return the headers for the client."""
        fields = response_fields(answer, self._head, request_id=self._request_id)
        if self._policy is not None:
            fields = self._apply_response_policy(self._policy, answer, fields)
        self.has_responded = True
        self.status = answer.status
        assert self.route is not None, "response without a route"
        self._traffic.record_response(
            self.route, self.allocation, answer.status, self.waited_s, self._head.method, self._head.target
        )
        return fields

    def _apply_response_policy(self, care: RoutePolicy, answer: ResponseHead, fields: list[Field]) -> list[Field]:
        """Apply the route's policy to the response headers and add the sticky cookie."""
        if care.rules.compress and is_compressible(answer.status, answer.fields, answer.length):
            if accepts_gzip(self._head.all(b"accept-encoding"), self._head.method, self._head.minor):
                self._gzip = Gzip()
            fields = compressed_fields(fields, is_pressed=self._gzip is not None)
        fields = care.response_fields(fields, is_secure=self.origin.is_secure)
        cookie = care.cookie_for(self.allocation, self._cookie, is_secure=self.origin.is_secure)
        return fields if cookie is None else [*fields, cookie]

    async def _relay_body(
        self,
        wire: BufferedSocket,
        answer: ResponseHead,
        body: BodyReader,
        pending: bytes,
        send: Callable[[bytes], Awaitable[None]],
    ) -> None:
        """Pass `pending` and the body to `send` as it arrives. The last call marks the end, and may have no bytes."""
        while True:
            try:
                piece = body.take(wire.buffer)
                if not piece and not body.is_over:
                    # Flush pending output before waiting for more.
                    if self._gzip is not None and (held := self._gzip.flush()):
                        pending += encode_chunk(held)
                    if pending:
                        await send(pending)
                        pending = b""
                    if not await wire.fill(self._stall_timeout_s):
                        body.on_end_of_stream()
            except BadBodyError as error:
                raise _invalid_response(f"Its body is invalid: {error}.") from error
            encoded = self._encode(answer, body, piece)
            pending += encoded
            if body.is_over:
                await send(pending)
                return
            if encoded:
                await send(pending)
                pending = b""

    def _encode(self, answer: ResponseHead, body: BodyReader, piece: bytes) -> bytes:
        """Compress and frame the `piece` that was last taken from `body`, and add the end if that is over."""
        gzip = self._gzip
        if gzip is not None:
            piece = (gzip.add(piece) if piece else b"") + (gzip.end() if body.is_over else b"")
        self.sent += len(piece)
        if gzip is None and not (self._head.minor == 1 and answer.framing in (Framing.CHUNKED, Framing.UNTIL_CLOSE)):
            return piece
        end = last_chunk(body.trailers if self._head.accepts_trailers else []) if body.is_over else b""
        return (encode_chunk(piece) if piece else b"") + end


def _invalid_response(defect: str) -> UpstreamLostError:
    return UpstreamLostError(f"invalid upstream response: {defect}", defect=defect)
