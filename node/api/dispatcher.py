"""Dispatch a request to its handler."""

from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Any, Final

import msgspec

from node.api.audit_writer import AuditTrail
from node.api.authentication import ConnectionAuth, is_for_git
from node.api.caller import Caller
from node.api.client_release import check_client_release
from node.api.error_responses import known_error
from node.api.meta_endpoints import MetaEndpoints
from node.api.peer_client import PeerClients
from node.api.permissions import Permission, authorize, narrowed_caller, subject_of
from node.api.query_param_types import Consistency, ReadQuery
from node.api.request_binding import DigestKeys, RequestBinder
from node.api.routing import (
    JSON,
    BodyKind,
    Call,
    NoBody,
    Result,
    Route,
    check_content_type,
    decode_json,
    decode_query,
    json_response,
)
from node.api.stream_revocation import until_revoked
from node.api.tracing import trace_request
from node.core.monitoring.trace_spans import Tracer
from node.core.state.freshness import StateReader
from orca.errors import (
    InvalidRequestError,
    MethodNotAllowedError,
    NotAvailableError,
    NotFoundError,
    OrcaError,
    RateLimitedError,
    RemovedError,
)
from orca.http import Reply, Request, Response, StreamResponse, Upgrade, error_response

type _Match = tuple[Route, dict[str, str]]
_ALLOWED_AFTER_REMOVAL: Final = frozenset({"", "exec"})
"""Actions that a node still serves after its removal from the cluster: reads and exec."""


class Dispatcher:
    """Routes a request, authenticates and authorizes the caller, validates the input and calls the handler."""

    def __init__(
        self,
        routes: Sequence[Route],
        reader: StateReader,
        trail: AuditTrail,
        peers: PeerClients,
        *,
        check_member: Callable[[], None],
        tracer: Tracer | None = None,
        digest_keys: DigestKeys | None = None,
    ) -> None:
        """`check_member` raises RemovedError on a node that was removed from its cluster."""
        self.routes = MetaEndpoints(routes).routes
        self.reader = reader
        self._binder = RequestBinder(reader, digest_keys)
        self._trail = trail
        self._peers = peers
        self._check_member = check_member
        self._tracer = tracer
        self.counts = Counter[tuple[str, ...]]()
        """Requests by route and status. Unrouted requests share one label, so that callers cannot create labels."""

    async def dispatch(self, entrance: ConnectionAuth, request: Request) -> Reply:
        """Return the route's response. Raises OrcaError, or any exception on a bug."""
        fitting = [(route, found) for route in self.routes if (found := route.match(request.segments)) is not None]
        chosen = next((item for item in fitting if _accepts_method(item[0], request.method)), None)
        answer = partial(self._dispatch, entrance, request, fitting, chosen)
        if self._tracer is not None:
            path, is_write = fitting[0][0].path if fitting else "", request.method not in {"GET", "HEAD"}
            answer = partial(trace_request, self._tracer, request, path, is_write, answer)
        key = "none" if chosen is None else chosen[0].key
        try:
            reply = await answer()
        except Exception as error:
            self.counts[key, str((known_error(error) or OrcaError).http_status)] += 1
            raise
        self.counts[key, "101" if isinstance(reply, Upgrade) else str(reply.status)] += 1
        return reply

    async def _dispatch(
        self, entrance: ConnectionAuth, request: Request, fitting: Sequence[_Match], chosen: _Match | None
    ) -> Reply:
        entrance.check(request)
        check_client_release(request)
        rule = None if chosen is None else chosen[0].permission
        caller = Caller(actor="", origin=str(entrance.peer), role=None)
        if rule is None or rule.role is not None:
            try:
                caller = await entrance.identify(request)
            except OrcaError as error:
                caller = msgspec.structs.replace(caller, actor=entrance.peer.actor)
                # Git's first request has no password and only fetches the challenge: it is not a failed attempt.
                if request.header("authorization") is not None or not is_for_git(request):
                    self._audit_rejection(
                        rule, caller, "" if chosen is None else subject_of(chosen[1], NoBody()), error
                    )
                raise
        if not fitting:
            raise NotFoundError(
                f"path {request.path[:200]!r} not found", hint=_similar_paths_hint(self.routes, request.path)
            )
        if chosen is None:
            return _not_allowed(request, [route for route, _ in fitting])
        route, path = chosen
        if entrance.peer.is_ingress and route.path == "/":  # people type the bare domain
            return Response(status=302, headers=(("location", "/ui"),))

        if caller.projects:
            caller = msgspec.structs.replace(caller, state=self.reader.current_state)
        call: Call[Any, Any] = Call(
            request,
            caller,
            path,
            NoBody(),
            NoBody(),
            far=self._peers if self._peers.can_forward(caller) else None,
            standing=entrance.revocation_watcher(caller),
            subject=subject_of(path, NoBody()),
        )
        try:
            _check_node_is_chosen(entrance, route)
            reply = await self._perform(entrance, call, route)
        except OrcaError as error:
            self._audit_rejection(rule, call.caller, call.subject, error)
            raise
        if route.permission.is_audited_here and not caller.is_relayed and not _is_error_response(reply):
            self._trail.record_action(caller, route.permission.action, call.subject, call.failure)
            if isinstance(reply, StreamResponse):
                on_failure = partial(self._audit_rejection, rule, caller, call.subject)
                reply = msgspec.structs.replace(reply, content=_reporting_failure(reply.content, on_failure))
        if isinstance(reply, StreamResponse) and caller.is_revocable:
            return until_revoked(reply, call.standing, route.encode_error)
        return reply

    async def _perform(self, entrance: ConnectionAuth, call: Call[Any, Any], route: Route) -> Reply:
        """Validate and authorize `call`, then run its handler."""
        call.query = decode_query(call.request, route.query)
        authorize(call.caller, route.permission, call.path, call.query)
        call.caller = narrowed_caller(call.caller, call.query)
        # The filter may name a preview that does not exist yet, so it has to be watched too.
        call.standing = entrance.revocation_watcher(call.caller)
        if route.permission.action not in _ALLOWED_AFTER_REMOVAL:
            self._check_member()
        call.subject = subject_of(call.path, call.query)

        if route.permission.action and not call.caller.is_relayed:  # the first node has bound a relayed request
            call.binder = self._binder
        body, content = await _read_body(call.request, route)
        call.body = await call.with_bound_id(body, content)
        call.query = await call.with_bound_id(call.query, content)

        if isinstance(call.query, ReadQuery) and call.query.consistency is Consistency.LINEARIZABLE:
            await self.reader.catch_up()
        return _as_reply(await route.handler(call), route)

    def _audit_rejection(self, rule: Permission | None, caller: Caller, subject: str, error: OrcaError) -> None:
        """Audit a change that was rejected here; the state machine audits those that reach the log.

        Rate-limited requests are not recorded, nor is a temporary failure to propose a change. An action that this
        node performs itself, such as a backup, has no other record, so each of its failures is.
        """
        if rule is None or not rule.action or caller.is_relayed or error.is_recorded:
            return
        if isinstance(error, RateLimitedError | RemovedError):
            return
        if rule.is_audited_here or (error.is_definite and not isinstance(error, NotAvailableError)):
            self._trail.record_rejection(caller, rule.action, subject, error)


@asynccontextmanager
async def _reporting_failure(
    content: AbstractAsyncContextManager[AsyncIterator[bytes]], on_failure: Callable[[OrcaError], None]
) -> AsyncGenerator[AsyncIterator[bytes]]:
    """A stream, such as a backup, does its work after the handler has returned."""
    try:
        async with content as chunks:
            yield chunks
    except Exception as error:
        if (known := known_error(error)) is not None:
            on_failure(known)
        raise


def _check_node_is_chosen(entrance: ConnectionAuth, route: Route) -> None:
    if route.permission.is_about_node and entrance.peer.is_ingress:
        raise InvalidRequestError(
            "this acts on the node that receives it, but the cluster's domain leads to any node",
            hint="run it on that node, or pass --node ssh://HOST",
        )


def _is_error_response(reply: Reply) -> bool:
    return isinstance(reply, Response) and reply.status >= 400


def _accepts_method(route: Route, method: str) -> bool:
    """Return whether `route` serves `method`. Non-streaming GET routes also serve HEAD (RFC 9110 §9.3.2)."""
    return method == route.method or (method == "HEAD" and route.method == "GET" and route.is_buffered)


def _as_reply(result: Result, route: Route) -> Reply:
    if isinstance(result, (Response, StreamResponse, Upgrade)):
        return result
    return json_response(result, route.status)


async def _read_body(request: Request, route: Route) -> tuple[msgspec.Struct, bytes]:
    """Return the decoded body and its JSON."""
    if route.body is BodyKind.NONE and request.has_body:
        # An unread body would also stop a stream from detecting that its client disconnected.
        raise InvalidRequestError(f"{route.method} {route.path} does not accept a request body")
    if route.body in {BodyKind.NONE, BodyKind.RAW}:
        return NoBody(), b""
    assert route.request is not None, f"{route.path} accepts JSON but declares no request type"
    content = await request.read(route.body_bytes_max)
    if not content and route.body is BodyKind.JSON_OR_EMPTY:
        return route.request(), b""
    check_content_type(request, (JSON,))
    return await decode_json(content, route.request), content


def _not_allowed(request: Request, fitting: Sequence[Route]) -> Response:
    allowed = {route.method for route in fitting}
    if any(_accepts_method(route, "HEAD") for route in fitting):
        allowed.add("HEAD")
    listed = ", ".join(sorted(allowed))
    error = MethodNotAllowedError(
        f"method {request.method[:20]} is not allowed for {request.path[:200]!r}; allowed: {listed}"
    )
    return error_response(error, headers=(("allow", listed),))


def _similar_paths_hint(routes: Sequence[Route], path: str) -> str:
    """Return a hint with the routes most similar to `path`."""
    import difflib

    paths = list(dict.fromkeys(route.path for route in routes))
    near = difflib.get_close_matches(path[:200], paths, n=3, cutoff=0.5)
    return f"similar paths: {', '.join(near)}" if near else "GET / lists all paths"
