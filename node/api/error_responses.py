"""Convert exceptions to HTTP responses."""

from typing import Final

import structlog

from node.api.authentication import is_for_git
from orca.errors import OrcaError, RateLimitedError, UnauthorizedError
from orca.http import Headers, Request, Response, error_response

_GIT: Final = "git/"
_log: Final = structlog.get_logger("orca.api")


def known_error(error: BaseException) -> OrcaError | None:
    """Return `error` as an OrcaError, unwrapping exception groups; return None for a bug."""
    while isinstance(error, BaseExceptionGroup) and len(error.exceptions) == 1:
        error = error.exceptions[0]
    return error if isinstance(error, OrcaError) else None


def to_known(request: Request | None, error: Exception) -> OrcaError:
    """Return `error` as an OrcaError. A bug is logged and becomes `internal`."""
    known = known_error(error)
    if known is not None:
        return known
    what = f"{request.method} {request.path}" if request is not None else "a request"
    _log.error("request_failed", request=what, peer=request.peer if request else "", exc_info=error)
    return OrcaError(f"internal error while handling {what}", hint="see the node's log for details")


def failure_response(request: Request | None, error: Exception) -> Response:
    """Return the error's status and `{"error": …}`, or 500 and `internal` for a bug."""
    known = to_known(request, error)
    headers: Headers = ()
    if isinstance(known, UnauthorizedError):
        was_shown = request is not None and request.header("authorization") is not None
        bearer = 'Bearer realm="orca"' + (', error="invalid_token"' if was_shown else "")
        asks_password = request is not None and is_for_git(request)
        headers = (("www-authenticate", 'Basic realm="Orca API token as the password"' if asks_password else bearer),)
    elif isinstance(known, RateLimitedError):
        # Closing the connection makes each further guess more expensive.
        headers = (("retry-after", "2"), ("connection", "close"))
    if request is not None and (request.header("user-agent") or "").startswith(_GIT):
        return _plain_text_response(known, headers)
    return error_response(known, headers=headers)


def _plain_text_response(error: OrcaError, headers: Headers) -> Response:
    """Return a plain-text error, which git shows to the user."""
    lines = [error.message, *map(str, error.problems), *([f"hint: {error.hint}"] if error.hint else [])]
    return Response(
        status=error.http_status,
        headers=(("content-type", "text/plain; charset=utf-8"), ("cache-control", "no-store"), *headers),
        body="\n".join(lines).encode() + b"\n",
    )
