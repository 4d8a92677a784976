"""Orca's error hierarchy.

Every error class has a stable `code` (used in API bodies, logs and tests), an HTTP status, an exit code and
`is_definite`, which is true if the change did not and never will take effect, so that retrying elsewhere is safe.
Messages say what is wrong, where, and how to fix it.

Broken invariants are not errors: they are `assert`s and stop the node.
"""

from collections.abc import Iterable
from typing import ClassVar, Final, Self

import msgspec

UNREADABLE: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError)
"""Everything msgspec raises for undecodable input, including invalid UTF-8 and excessive nesting.

Catch them all, or any peer can crash the decoder's task.
"""


class Problem(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One problem in an input.

    `key` is the dotted path (`service[0].resources.memory`) and `allowed` describes the valid values. `line` starts at
    1; 0 means that the input has no lines.
    """

    message: str
    file: str = ""
    line: int = 0
    key: str = ""
    allowed: str = ""

    def __str__(self) -> str:
        place = f"{self.file}:{self.line}" if self.file and self.line else self.file
        head = ": ".join(part for part in (place, self.key, self.message) if part)
        return f"{head} (allowed: {self.allowed})" if self.allowed else head


class OrcaError(Exception):
    """Base class of all expected errors."""

    code: ClassVar[str] = "internal"
    http_status: ClassVar[int] = 500
    exit_code: ClassVar[int] = 1
    is_definite: ClassVar[bool] = False

    def __init__(self, message: str, *, problems: tuple[Problem, ...] = (), hint: str = "", plan: str = "") -> None:
        super().__init__(message)
        self.message = message
        self.problems = problems
        self.hint = hint
        self.plan = plan
        """The digest of the plan that lacks consent, if that is the error."""
        self.is_recorded = False
        """Whether the error is already in the audit log."""


class InvalidRequestError(OrcaError):
    """The input is invalid; nothing was changed."""

    code = "invalid_request"
    http_status = 400
    exit_code = 2
    is_definite = True


class InvalidSpecError(InvalidRequestError):
    """A service or Compose file is invalid; `problems` lists every problem."""

    code = "invalid_spec"
    http_status = 422


class InvalidConfigError(InvalidRequestError):
    """The node's configuration is invalid."""

    code = "invalid_config"


class PayloadTooLargeError(InvalidRequestError):
    """A body or file exceeds its size limit."""

    code = "payload_too_large"
    http_status = 413


class MethodNotAllowedError(InvalidRequestError):
    """The path does not support this method; the message lists the allowed ones."""

    code = "method_not_allowed"
    http_status = 405


class UnsupportedMediaTypeError(InvalidRequestError):
    """The route does not accept the body's content type."""

    code = "unsupported_media_type"
    http_status = 415


class UnauthorizedError(OrcaError):
    """The token is missing or invalid; nothing was changed."""

    code = "unauthorized"
    http_status = 401
    exit_code = 7
    is_definite = True


class RateLimitedError(OrcaError):
    """The caller sent too many requests or failed too often; nothing was changed."""

    code = "rate_limited"
    http_status = 429
    exit_code = 5
    is_definite = True


class ForbiddenError(OrcaError):
    """The caller lacks permission; nothing was changed."""

    code = "forbidden"
    http_status = 403
    exit_code = 7
    is_definite = True


class RemovedError(ForbiddenError):
    """The node was removed from its cluster, which now rejects it."""

    code = "removed"


class NotFoundError(OrcaError):
    """The named resource does not exist."""

    code = "not_found"
    http_status = 404
    exit_code = 3
    is_definite = True


class AmbiguousNameError(InvalidRequestError):
    """A short name matches several resources; the message lists them."""

    code = "ambiguous_name"
    http_status = 409


class ConflictError(OrcaError):
    """The change conflicts with the current state, such as a route that is already in use."""

    code = "conflict"
    http_status = 409
    exit_code = 4
    is_definite = True


class QuotaExceededError(ConflictError):
    """The project would exceed its quota; the message says what would fit."""

    code = "quota_exceeded"


class ConsentRequiredError(ConflictError):
    """The deploy would do the harm in `problems`; nothing was changed. Repeat it with `plan` to accept that."""

    code = "consent_required"

    @classmethod
    def of(cls, harms: Iterable[str], *, plan: str = "", hint: str) -> Self:
        """Return the error for `harms`, such as `stops serving shop.example`."""
        problems = tuple(Problem(message=harm) for harm in harms)
        return cls(
            "nothing was changed, because this deploy needs your consent", problems=problems, hint=hint, plan=plan
        )


class DeployFailedError(OrcaError):
    """A new revision did not become healthy."""

    code = "deploy_failed"
    http_status = 409
    exit_code = 1
    is_definite = True


class NotAvailableError(OrcaError):
    """The node or cluster is temporarily unavailable; a retry may succeed."""

    code = "not_available"
    http_status = 503
    exit_code = 5
    is_definite = True


class NotLeaderError(NotAvailableError):
    """The node is not the Raft leader; nothing was proposed."""

    code = "not_leader"


class ProposalLostError(OrcaError):
    """The outcome is unknown: read the state, or retry with the same `request_id`."""

    code = "proposal_lost"
    http_status = 503
    exit_code = 5


class StoreFullError(NotAvailableError):
    """The node's store is full; nothing was written."""

    code = "store_full"
    http_status = 507


class StoreStalledError(OrcaError):
    """The disk did not confirm a write in time; the write may still happen."""

    code = "store_stalled"
    http_status = 503
    exit_code = 6


class StoreCorruptError(OrcaError):
    """The store is corrupt or has an unexpected format."""

    code = "store_corrupt"
    exit_code = 6


class DataDirectoryLockedError(OrcaError):
    """Another node is using this data directory."""

    code = "data_directory_locked"
    exit_code = 6
    is_definite = True


class AddressInUseError(OrcaError):
    """A port that the node needs is in use."""

    code = "address_in_use"
    exit_code = 6
    is_definite = True


class NodeUnreachableError(OrcaError):
    """No node responds at the given address."""

    code = "node_unreachable"
    http_status = 502
    exit_code = 5


class PeerProtocolError(OrcaError):
    """A peer or server sent a response that violates its protocol."""

    code = "peer_protocol"
    http_status = 502


class NotDeliveredError(OrcaError):
    """A message was not delivered, or its delivery is unconfirmed."""

    code = "not_delivered"
    http_status = 502
    exit_code = 5


class RuntimeFailedError(OrcaError):
    """A runtime operation failed; the message includes the runtime's error."""

    code = "runtime_failed"
    http_status = 502


class RuntimeUnavailableError(RuntimeFailedError):
    """The runtime is not responding (Docker is stopped, hung or not installed)."""

    code = "runtime_unavailable"
    http_status = 503
    exit_code = 5


class ImageNotFoundError(RuntimeFailedError):
    """The image is neither on the node nor in its registry."""

    code = "image_not_found"


class ModuleInvalidError(RuntimeFailedError):
    """The file is not a WebAssembly module or component that this node can run."""

    code = "module_invalid"


class PortTakenError(RuntimeFailedError):
    """A host port that the spec publishes is in use on the node."""

    code = "port_taken"


class InstanceNotFoundError(NotFoundError):
    """The runtime has no instance of that allocation."""

    code = "instance_not_found"


class ErrorBody(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Error details, returned by the API under the key `error`."""

    code: str
    message: str
    hint: str = ""
    problems: tuple[Problem, ...] = ()
    is_definite: bool = False
    plan: str = ""


class ErrorEnvelope(msgspec.Struct, frozen=True, kw_only=True):
    """Body of every error response."""

    error: ErrorBody


def error_classes() -> dict[str, type[OrcaError]]:
    """Return all error classes by code, including the base class."""
    found: dict[str, type[OrcaError]] = {OrcaError.code: OrcaError}
    pending: list[type[OrcaError]] = [OrcaError]
    while pending:
        for child in pending.pop().__subclasses__():
            found.setdefault(child.code, child)  # a subclass may inherit the code of its parent
            pending.append(child)
    return found


def to_body(error: OrcaError) -> ErrorBody:
    """Convert `error` to its API representation."""
    return ErrorBody(
        code=error.code,
        message=error.message,
        hint=error.hint,
        problems=error.problems,
        is_definite=error.is_definite,
        plan=error.plan,
    )


def from_body(body: ErrorBody) -> OrcaError:
    """Convert `body` back to an error. An unknown code gives the base class."""
    made = error_classes().get(body.code, OrcaError)
    return made(body.message, problems=body.problems, hint=body.hint, plan=body.plan)
