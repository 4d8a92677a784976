"""Internal proxy errors, classified by which side is at fault.

They never leave the package: each results in an error page, a reset or a retry.
"""

from typing import Final

MAINTENANCE: Final = "maintenance"


class RejectedRequestError(Exception):
    """The proxy responds with `status` itself instead of forwarding the request.

    `reason` is shown to the client and must be constant text that never echoes the request. The connection closes
    unless `may_keep_alive`, which requires a fully read request. `location` and `retry_after_s` set the matching
    headers, and `fields` adds others. `page` (content type and body) replaces the default page. `kind` selects the
    service's custom page and defaults to the status.
    """

    def __init__(  # noqa: PLR0913 - one argument per part of the response
        self,
        status: int,
        reason: str = "",
        *,
        may_keep_alive: bool = False,
        location: str = "",
        retry_after_s: float = 0.0,
        fields: tuple[tuple[bytes, bytes], ...] = (),
        page: tuple[bytes, bytes] | None = None,
        kind: str = "",
    ) -> None:
        super().__init__(f"{status} {reason}")
        self.status = status
        self.reason = reason
        self.may_keep_alive = may_keep_alive
        self.location = location
        self.retry_after_s = retry_after_s
        self.fields = fields
        self.page = page
        self.kind = kind or str(status)


class PasswordWantedError(RejectedRequestError):
    """A rejection that asks the client for the route's password."""


class AuthDeniedError(RejectedRequestError):
    """A rejection that repeats the response of the route's auth service."""


class BadHeadError(Exception):
    """A head is malformed or ambiguous; `status` is the response status for a client."""

    def __init__(self, reason: str, status: int = 400) -> None:
        super().__init__(reason)
        self.reason = reason
        self.status = status


class BadBodyError(Exception):
    """A body has invalid framing or ended early."""


class TransportError(Exception):
    """A connection was lost or timed out (`is_timeout`)."""

    def __init__(self, reason: str, *, is_timeout: bool = False) -> None:
        super().__init__(reason)
        self.reason = reason
        self.is_timeout = is_timeout


class ClientGoneError(TransportError):
    """The client disconnected or stalled."""


class UpstreamLostError(TransportError):
    """The upstream refused the connection, disconnected, stalled or sent invalid HTTP.

    `is_unsent`: it certainly received none of the request. `is_silent`: it failed before the first response byte.
    `defect` is a sentence that says why its response is invalid, without quoting it.
    """

    def __init__(
        self,
        reason: str,
        *,
        is_timeout: bool = False,
        is_unsent: bool = False,
        is_silent: bool = False,
        defect: str = "",
    ) -> None:
        super().__init__(reason, is_timeout=is_timeout)
        self.is_unsent = is_unsent
        self.is_silent = is_silent
        self.defect = defect
