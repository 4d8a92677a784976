"""`orca logs`: read the logs of a service or replica."""

from collections.abc import Callable

from orca.client import NodeClient
from orca.commands.name_resolution import OneReplica, resolve_target
from orca.model.core_api_view import LogRecord
from orca.model.units import WallMs


async def read_logs(
    client: NodeClient,
    name: str,
    show: Callable[[LogRecord], None],
    *,
    follow: bool = False,
    tail: int | None = None,
    since_ms: WallMs | None = None,
) -> None:
    """Pass the logs of `name` to `show`, merged by time. With `follow`, continue until cancelled.

    Raises NotFoundError or AmbiguousNameError.
    """
    target = resolve_target(name, (await client.services()).services)
    is_copy = isinstance(target, OneReplica)
    async with client.logs(
        service=None if is_copy else target.service.id,
        allocation=target.copy.id if isinstance(target, OneReplica) else None,
        follow=follow,
        tail=tail,
        since_ms=since_ms,
    ) as records:
        async for record in records:
            show(record)
