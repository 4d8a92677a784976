"""Deploy through a node of an earlier release, or to a cluster that still has one.

A file that an earlier release accepted must still deploy. So the settings that it ignored are left out with a warning,
the newest first, until the node accepts the request. No other setting is ever left out, and a new field needs nothing
here.
"""

from collections.abc import Awaitable, Callable, Iterator
from typing import TypeVar

from msgspec.structs import replace

from orca.commands.progress import Report, SpecWarning
from orca.errors import InvalidRequestError, NotAvailableError, UpgradePendingError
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


async def send_specs(
    send: Callable[[DeployRequest], Awaitable[_Reply]],
    request: DeployRequest,
    unshipped: tuple[ServiceSpec, ...],
    report: Report,
) -> _Reply:
    """Send `request`, and again without what the node or the cluster is too old for.

    Raises NotAvailableError if the node lacks a field that has a key.
    """
    for fallback, warnings in _fallbacks(request, unshipped):
        if fallback == request:
            continue
        try:
            return await send(request)
        except (UpgradePendingError, InvalidRequestError) as error:
            if isinstance(error, InvalidRequestError) and error.unknown_field is None:
                raise
        for warning in warnings:
            report(SpecWarning(text=warning))
        request = fallback

    try:
        return await send(request)
    except InvalidRequestError as error:
        if error.unknown_field is None or not error.unknown_field.since.key:
            raise
        raise NotAvailableError(
            f"`{error.unknown_field.since.key}` works only once every node is upgraded; "
            "this node runs an earlier release",
            hint="upgrade the nodes, and deploy again",
        ) from error


def _fallbacks(request: DeployRequest, unshipped: tuple[ServiceSpec, ...]) -> Iterator[tuple[DeployRequest, list[str]]]:
    """Yield `request` for ever older releases, each time with the warnings about what that step leaves out."""
    for reduce, warning in ((without_strictness, STRICTNESS_PENDING), (without_platform, PLATFORM_PENDING)):
        request = replace(request, specs=tuple(map(reduce, request.specs)))
        unshipped = tuple(map(reduce, unshipped))
        yield request, [warning]

    request = replace(request, credentials=())
    yield request, []

    if request.keep:
        request = replace(request, prune=False, keep=())
        yield request, ["nothing is pruned: until every node is upgraded, pruning cannot keep a service"]

    unowned = tuple(map(without_file_owners, request.specs))
    warnings = []
    if unowned != request.specs:
        warnings.append(OWNERS_PENDING)
    if request.host_binds:
        warnings.append("until every node is upgraded, add `:rw` to settings files that are written to")
    request = replace(request, specs=unowned, host_binds={})
    yield request, warnings

    # The first release cannot ship files, so it gets the binds as they were written.
    specs = tuple(map(without_file_owners, unshipped)) or request.specs
    if any(map(needs_storage_options, specs)):
        return  # without its mount options, a service would get other files
    unmounted = tuple(map(without_storage_options, specs))
    unprobed = tuple(map(without_lifecycle_options, unmounted))
    plain = tuple(map(without_newer_options, unprobed))
    warnings = []
    if unmounted != request.specs:
        warnings.append("until every node is upgraded, config binds are not shipped and mount options are ignored")
    if unprobed != unmounted:
        warnings.append(LIFECYCLE_PENDING)
    if plain != unprobed:
        warnings.append(OPTIONS_PENDING)
    yield replace(request, specs=plain), warnings
