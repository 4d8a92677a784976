"""Deploy to a cluster in which some nodes still run a release without storage options."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from msgspec.structs import replace

from orca.commands.progress import Report, SpecWarning
from orca.errors import InvalidRequestError, UpgradePendingError
from orca.model.spec import ServiceSpec
from orca.model.storage import without_storage_options
from orca.model.view import DeployRequest

_Reply = TypeVar("_Reply")


async def send_specs(
    send: Callable[[DeployRequest], Awaitable[_Reply]],
    request: DeployRequest,
    unshipped: tuple[ServiceSpec, ...],
    report: Report,
) -> _Reply:
    """Send `request`; if the cluster cannot store its mounts yet, send the `unshipped` specs with plain mounts."""
    try:
        return await send(request)
    except (UpgradePendingError, InvalidRequestError) as error:
        is_too_old = isinstance(error, UpgradePendingError) or "unknown field" in error.message
        specs = unshipped or request.specs
        plain = tuple(map(without_storage_options, specs))
        if not is_too_old or plain == request.specs or any(one.content for spec in specs for one in spec.mounts):
            raise
    report(SpecWarning(text="until every node is upgraded, config binds are not shipped and mount options are ignored"))
    return await send(replace(request, specs=plain))
