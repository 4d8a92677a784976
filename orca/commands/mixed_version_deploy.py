"""Deploy to a cluster in which some nodes still run a release without storage and lifecycle options."""

from collections.abc import Awaitable, Callable
from typing import Final, TypeVar

from msgspec.structs import replace

from orca.commands.progress import Report, SpecWarning
from orca.errors import InvalidRequestError, NotAvailableError, OrcaError, UpgradePendingError
from orca.model.core_api_view import DeployRequest
from orca.model.options_for_older_nodes import (
    OPTIONS_PENDING,
    OWNERS_PENDING,
    PLATFORM_PENDING,
    STRICTNESS_PENDING,
    without_file_owners,
    without_newer_options,
    without_platform,
    without_strictness,
)
from orca.model.spec import LIFECYCLE_PENDING, ServiceSpec, without_lifecycle_options
from orca.model.storage import needs_storage_options, without_storage_options

_Reply = TypeVar("_Reply")
_ESSENTIAL_KEYS: Final = {
    "failover": "failover",
    "snapshot_every_s": "failover.snapshot_every",
    "updates": "updates",
    "hold": "hold",
    "tunnel": "ingress.tunnel",
    "copy": "copy",
    "rehearsal": "--rehearse",
    "exempt": "exempt",
    "budget_bytes": "budget",
    "allows_outgoing": "allow outgoing",
}
"""The fields that are never left out, each with the key by which a user knows it."""


async def send_specs(
    send: Callable[[DeployRequest], Awaitable[_Reply]],
    request: DeployRequest,
    unshipped: tuple[ServiceSpec, ...],
    report: Report,
) -> _Reply:
    """Send `request`, and again without what the node or the cluster is too old for.

    The `_ESSENTIAL_KEYS` are never left out: NotAvailableError is raised instead.
    """
    for reduce, warning in ((without_strictness, STRICTNESS_PENDING), (without_platform, PLATFORM_PENDING)):
        without = tuple(map(reduce, request.specs))
        if without == request.specs:
            continue
        try:
            return await send(request)
        except (UpgradePendingError, InvalidRequestError) as error:
            if not _is_too_old(error):
                raise
        report(SpecWarning(text=warning))
        request = replace(request, specs=without)
        unshipped = tuple(map(reduce, unshipped))

    try:
        return await _send_supported(send, request, unshipped, report)
    except InvalidRequestError as error:
        for field, key in _ESSENTIAL_KEYS.items():
            if f"unknown field `{field}`" in error.message:
                raise NotAvailableError(
                    f"`{key}` works only once every node is upgraded; this node runs an earlier release",
                    hint="upgrade the nodes, and deploy again",
                ) from error
        raise


async def _send_supported(
    send: Callable[[DeployRequest], Awaitable[_Reply]],
    request: DeployRequest,
    unshipped: tuple[ServiceSpec, ...],
    report: Report,
) -> _Reply:
    if request.credentials:
        try:
            return await send(request)
        except (UpgradePendingError, InvalidRequestError) as error:
            if not _is_too_old(error):
                raise
        request = replace(request, credentials=())
    if request.keep:
        try:
            return await send(request)
        except (UpgradePendingError, InvalidRequestError) as error:
            if not _is_too_old(error):
                raise
        report(SpecWarning(text="nothing is pruned: until every node is upgraded, pruning cannot keep a service"))
        request = replace(request, prune=False, keep=())
    plain = replace(request, specs=tuple(map(without_file_owners, request.specs)), host_binds={})
    if plain != request:
        try:
            return await send(request)
        except (UpgradePendingError, InvalidRequestError) as error:
            if not _is_too_old(error):
                raise
        if plain.specs != request.specs:
            report(SpecWarning(text=OWNERS_PENDING))
        if request.host_binds:
            report(SpecWarning(text="until every node is upgraded, add `:rw` to settings files that are written to"))
    return await _send_or_reduce(send, plain, tuple(map(without_file_owners, unshipped)), report)


def _is_too_old(error: OrcaError) -> bool:
    return isinstance(error, UpgradePendingError) or "unknown field" in error.message


async def _send_or_reduce(
    send: Callable[[DeployRequest], Awaitable[_Reply]],
    request: DeployRequest,
    unshipped: tuple[ServiceSpec, ...],
    report: Report,
) -> _Reply:
    """Send `request`; if the cluster cannot store it yet, send the `unshipped` specs without the newer options."""
    try:
        return await send(request)
    except (UpgradePendingError, InvalidRequestError) as error:
        specs = unshipped or request.specs
        unmounted = tuple(map(without_storage_options, specs))
        unprobed = tuple(map(without_lifecycle_options, unmounted))
        plain = tuple(map(without_newer_options, unprobed))
        if not _is_too_old(error) or plain == request.specs or any(map(needs_storage_options, specs)):
            raise
    if unmounted != request.specs:
        text = "until every node is upgraded, config binds are not shipped and mount options are ignored"
        report(SpecWarning(text=text))
    if unprobed != unmounted:
        report(SpecWarning(text=LIFECYCLE_PENDING))
    if plain != unprobed:
        report(SpecWarning(text=OPTIONS_PENDING))
    return await send(replace(request, specs=plain))
