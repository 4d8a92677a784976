"""Deploy to a cluster in which some nodes still run a release without storage and lifecycle options."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from msgspec.structs import replace

from orca.commands.progress import Report, SpecWarning
from orca.errors import InvalidRequestError, UpgradePendingError
from orca.model.core_api_view import DeployRequest
from orca.model.options_for_older_nodes import OPTIONS_PENDING, without_newer_options
from orca.model.spec import LIFECYCLE_PENDING, ServiceSpec, without_lifecycle_options
from orca.model.storage import needs_storage_options, without_storage_options

_Reply = TypeVar("_Reply")


async def send_specs(
    send: Callable[[DeployRequest], Awaitable[_Reply]],
    request: DeployRequest,
    unshipped: tuple[ServiceSpec, ...],
    report: Report,
) -> _Reply:
    """Send `request`; if the cluster cannot store it yet, send the `unshipped` specs without the newer options."""
    try:
        return await send(request)
    except (UpgradePendingError, InvalidRequestError) as error:
        is_too_old = isinstance(error, UpgradePendingError) or "unknown field" in error.message
        specs = unshipped or request.specs
        unmounted = tuple(map(without_storage_options, specs))
        unprobed = tuple(map(without_lifecycle_options, unmounted))
        plain = tuple(map(without_newer_options, unprobed))
        if not is_too_old or plain == request.specs or any(map(needs_storage_options, specs)):
            raise
    if unmounted != request.specs:
        text = "until every node is upgraded, config binds are not shipped and mount options are ignored"
        report(SpecWarning(text=text))
    if unprobed != unmounted:
        report(SpecWarning(text=LIFECYCLE_PENDING))
    if plain != unprobed:
        report(SpecWarning(text=OPTIONS_PENDING))
    return await send(replace(request, specs=plain))
