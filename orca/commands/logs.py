"""`orca logs`: read the logs of a project, service or replica."""

from collections.abc import Callable, Sequence
from functools import partial

import msgspec

from orca.client import NodeClient
from orca.commands.name_resolution import (
    OneReplica,
    is_id_prefix,
    named_project,
    resolve_service,
    resolve_target,
    split_slot,
)
from orca.commands.project_logs import follow_project, read_merged
from orca.errors import AmbiguousNameError, NotFoundError
from orca.model.ids import AllocationId, ServiceId
from orca.model.monitoring.views import LogRecord
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import ServiceView
from orca.model.units import WallMs


class _Selection(msgspec.Struct, frozen=True, kw_only=True):
    service: ServiceId | None = None
    allocation: AllocationId | None = None
    slot: int | None = None
    is_previous: bool = False


async def read_logs(  # noqa: PLR0913 - one parameter per option
    client: NodeClient,
    name: str,
    show: Callable[[LogRecord], None],
    *,
    follow: bool = False,
    tail: int | None = None,
    since_ms: WallMs | None = None,
    is_previous: bool = False,
    is_redacted: bool = True,
) -> None:
    """Pass the logs of `name` to `show`, merged by time. With `follow`, continue until cancelled.

    `is_previous` selects replaced replicas instead of current ones; the ID of a replaced replica implies it. Raises
    NotFoundError or AmbiguousNameError.
    """
    services = (await client.services()).services
    if (project := named_project(name, services)) is not None:
        open_logs = partial(client.logs, tail=tail, since_ms=since_ms, is_previous=is_previous, is_redacted=is_redacted)
        if follow and not is_previous:
            await follow_project(client, project, open_logs, show)
        else:
            await read_merged([one.id for one in services if one.project == project], open_logs, show)
        return
    try:
        chosen = _select_previous(name, services) if is_previous else _select(name, services)
    except NotFoundError:
        replaced = await _find_replaced(client, name) if is_id_prefix(name) else None
        if replaced is None:
            raise
        chosen = _Selection(allocation=replaced, is_previous=True)
    await _read(client, chosen, show, follow=follow, tail=tail, since_ms=since_ms, is_redacted=is_redacted)


async def _read(
    client: NodeClient,
    chosen: _Selection,
    show: Callable[[LogRecord], None],
    *,
    follow: bool = False,
    tail: int | None = None,
    since_ms: WallMs | None = None,
    is_redacted: bool = True,
) -> None:
    async with client.logs(
        service=chosen.service,
        allocation=chosen.allocation,
        follow=follow,
        tail=tail,
        since_ms=since_ms,
        is_previous=chosen.is_previous,
        is_redacted=is_redacted,
    ) as records:
        async for record in records:
            if chosen.slot in {None, record.slot} or not record.allocation:
                show(record)


def _select(name: str, services: Sequence[ServiceView]) -> _Selection:
    target = resolve_target(name, services)
    if not isinstance(target, OneReplica):
        return _Selection(service=target.service.id)
    is_removed = target.copy.desired is DesiredStatus.STOPPED and target.copy.phase is Phase.STOPPED
    return _Selection(allocation=target.copy.id, is_previous=is_removed)


def _select_previous(name: str, services: Sequence[ServiceView]) -> _Selection:
    """A slot, or the ID of a current replica, selects the earlier replicas of that slot."""
    slot = split_slot(name)
    if slot is not None and not any(name in {one.id, one.name} for one in services):
        return _Selection(service=resolve_service(slot[0], services).id, slot=slot[1], is_previous=True)
    target = resolve_target(name, services)
    if not isinstance(target, OneReplica):
        return _Selection(service=target.service.id, is_previous=True)
    if target.copy.desired is DesiredStatus.STOPPED:
        return _Selection(allocation=target.copy.id, is_previous=True)
    return _Selection(service=target.service.id, slot=target.copy.slot, is_previous=True)


async def _find_replaced(client: NodeClient, prefix: str) -> AllocationId | None:
    """Return the replaced replica whose ID starts with `prefix`, if its log was kept. Raises AmbiguousNameError."""
    last_lines: list[LogRecord] = []
    await _read(client, _Selection(is_previous=True), last_lines.append, tail=1)
    found = sorted({one.allocation for one in last_lines if one.allocation.startswith(prefix)})
    if len(found) > 1:
        raise AmbiguousNameError(
            f"{prefix!r} is ambiguous: matches {', '.join(found[:8])}", hint="use a longer prefix of the ID"
        )
    return found[0] if found else None
