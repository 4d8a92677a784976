"""The dashboard's routes: its files under `/ui`, `/v1/login-codes` and `/v1/session`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import trio

from node.api.caller import Caller
from node.api.dashboard.sessions import CODE_TTL_S, Sessions
from node.api.permissions import PUBLIC, VIEWER, Permission, Scope
from node.api.routing import Call, IgnoredQuery, NoBody, NoQuery, route
from orca.errors import InvalidRequestError, NotAvailableError, NotFoundError
from orca.http import Request, Response
from orca.model.access.sessions import LoginCodeReply, SessionReply
from orca.model.access.sso import DASHBOARD_REDIRECT_PATH

_route: Final = partial(route, tag="dashboard")
_file_route: Final = partial(
    _route,
    reply_media="text/plain",
    errors=(NotFoundError, NotAvailableError),
    variables={"folder": "the file's folder", "file": "the file's name"},
    other_statuses={304: "The file matches `If-None-Match`"},
)
_manual_route: Final = partial(_route, summary="Go to the first page of the manual", status=302, reply_media="")
_TO_MANUAL: Final = Response(status=302, headers=(("location", "/ui/manual/index.html"),))


@dataclass(frozen=True)
class DashboardEndpoints:
    """Serves the dashboard's files, which contain no cluster data, and signs browsers in and out."""

    sessions: Sessions

    @_route("GET", "/ui", PUBLIC, summary="Open the web dashboard", reply_media="text/html")
    async def show_dashboard(self, call: Call[NoQuery, NoBody]) -> Response:
        return await _serve(call.request, "app", "index.html")

    @_route("GET", "/ui/", PUBLIC, summary="Open the web dashboard", reply_media="text/html")
    async def show_dashboard_index(self, call: Call[NoQuery, NoBody]) -> Response:
        return await _serve(call.request, "app", "index.html")

    @_route("GET", DASHBOARD_REDIRECT_PATH, PUBLIC, summary="Return from the sign-in provider", reply_media="text/html")
    async def show_dashboard_after_sign_in(self, call: Call[IgnoredQuery, NoBody]) -> Response:
        return await _serve(call.request, "app", "index.html")

    @_manual_route("GET", "/ui/manual", PUBLIC)
    async def show_manual(self, call: Call[IgnoredQuery, NoBody]) -> Response:
        return _TO_MANUAL

    @_manual_route("GET", "/ui/manual/", PUBLIC)
    async def show_manual_index(self, call: Call[IgnoredQuery, NoBody]) -> Response:
        return _TO_MANUAL

    @_file_route(
        "GET", "/ui/{folder}/{file}", PUBLIC, summary="Get a file of the web dashboard or a page of the manual"
    )
    async def get_dashboard_file(self, call: Call[IgnoredQuery, NoBody]) -> Response:
        return await _serve(call.request, call.path["folder"], call.path["file"])

    @_file_route("GET", "/ui/manual/{folder}/{file}", PUBLIC, summary="Get a script or style sheet of the manual")
    async def get_manual_file(self, call: Call[IgnoredQuery, NoBody]) -> Response:
        return await _serve(call.request, "manual", f"{call.path['folder']}/{call.path['file']}")

    @_file_route("GET", "/ui/manual/css/{folder}/{file}", PUBLIC, summary="Get a font of the manual")
    async def get_manual_font(self, call: Call[IgnoredQuery, NoBody]) -> Response:
        return await _serve(call.request, "manual", f"css/{call.path['folder']}/{call.path['file']}")

    @_route(
        "POST",
        "/v1/login-codes",
        Permission(VIEWER, Scope.SHARED, action="create_login_code", is_audited_here=True),
        summary="Create a one-time code that signs a browser in as the caller",
        status=201,
    )
    async def create_login_code(self, call: Call[NoQuery, NoBody]) -> LoginCodeReply:
        _reject_session(call.caller)
        return LoginCodeReply(code=self.sessions.create_code(call.caller), ttl_s=CODE_TTL_S)

    @_route(
        "POST",
        "/v1/session",
        Permission(VIEWER, Scope.SHARED, action="sign_in", is_audited_here=True),
        summary="Open a dashboard session, with a login code or API token as the bearer token",
        status=201,
    )
    async def open_session(self, call: Call[NoQuery, NoBody]) -> SessionReply:
        _reject_session(call.caller)
        return _describe(call.caller, self.sessions.open(call.caller))

    @_route("GET", "/v1/session", Permission(VIEWER, Scope.SHARED), summary="Get the caller's identity")
    async def show_session(self, call: Call[NoQuery, NoBody]) -> SessionReply:
        return _describe(call.caller)

    @_route(
        "DELETE",
        "/v1/session",
        Permission(VIEWER, Scope.SHARED, action="sign_out", is_audited_here=True),
        summary="End the caller's dashboard session",
    )
    async def close_session(self, call: Call[NoQuery, NoBody]) -> SessionReply:
        if call.caller.session is None:
            raise InvalidRequestError("this request does not belong to a dashboard session")
        await self.sessions.close(call.caller.session)
        return _describe(call.caller)


async def _serve(request: Request, folder: str, name: str) -> Response:
    from node.api.dashboard.assets import file_response  # imported lazily: most nodes never serve the dashboard

    return await trio.to_thread.run_sync(file_response, folder, name, request.header("if-none-match"))


def _reject_session(caller: Caller) -> None:
    """Keep a session from outliving its time limit by opening another."""
    if caller.session is not None:
        raise InvalidRequestError("a dashboard session cannot open another session", hint="run `orca web`")


def _describe(caller: Caller, secret: str = "") -> SessionReply:
    assert caller.role is not None, "the route requires a role"
    return SessionReply(actor=caller.actor, role=caller.role, projects=caller.projects, secret=secret)
