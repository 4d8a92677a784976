"""`orca events`: list and follow events."""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import msgspec

from orca.client import NodeClient
from orca.commands.name_resolution import OneReplica, is_listing_word, resolve_target
from orca.model.events import NodeEvent
from orca.model.ids import AllocationId, ServiceId
from orca.model.monitoring.views import EventsReply
from orca.model.observation import NodeSilence
from orca.model.units import WallMs

PAGE_EVENTS: Final = 1000
"""Largest page that a node returns."""


class Subject(NamedTuple):
    """Event filter: a service, a replica, cluster events, or none. `is_here` limits it to the connected node."""

    service: ServiceId | None
    allocation: AllocationId | None
    is_of_cluster: bool = False
    is_here: bool = False


async def list_events(
    client: NodeClient,
    *,
    name: str | None = None,
    limit: int = 50,
    since_ms: WallMs | None = None,
    is_of_cluster: bool = False,
    is_here: bool = False,
) -> EventsReply:
    """Return the latest `limit` events, oldest first.

    `name` selects a service or replica, `since_ms` a start time, `is_of_cluster` gossip events, and `is_here` the
    connected node only. Raises NotFoundError or AmbiguousNameError for `name`.
    """
    about = await resolve_filter(client, name)
    return await _newest(client, Subject(*about, is_of_cluster, is_here), limit, since_ms)


async def _newest(client: NodeClient, about: Subject, limit: int, since_ms: WallMs | None) -> EventsReply:
    """Page backward until `limit` events are collected or `since_ms` is reached."""
    ask = partial(
        client.events,
        service=about.service,
        allocation=about.allocation,
        is_of_cluster=about.is_of_cluster,
        is_everywhere=not about.is_here,
    )
    reply = last = await ask(limit=min(limit, PAGE_EVENTS))
    pages, missing = [reply.events], limit - len(reply.events)
    while missing > 0 and _has_more(last, about) and not (last.events and _is_older(last.events[0], since_ms)):
        size = min(missing, PAGE_EVENTS)
        if about.is_here:
            last = await ask(before=last.events[0].sequence, limit=size)
        else:
            last = await ask(earlier=last.earlier, limit=size)
        pages.append(last.events)
        missing -= len(last.events)
    found = tuple(event for page in reversed(pages) for event in page if not _is_older(event, since_ms))
    return msgspec.structs.replace(reply, events=found)


def _has_more(page: EventsReply, about: Subject) -> bool:
    """Return whether there may be events before `page`."""
    return len(page.events) == PAGE_EVENTS if about.is_here else bool(page.earlier)


def _is_older(event: NodeEvent, since_ms: WallMs | None) -> bool:
    return since_ms is not None and event.at_ms < since_ms


async def follow_events(  # noqa: PLR0913 - one parameter per filter
    client: NodeClient,
    show: Callable[[NodeEvent], None],
    *,
    name: str | None = None,
    limit: int = 10,
    since_ms: WallMs | None = None,
    is_of_cluster: bool = False,
    is_here: bool = False,
    told: Callable[[NodeSilence], None] = lambda _: None,
) -> None:
    """Pass the latest `limit` events to `show`, then new ones, until cancelled or the stream ends.

    `told` is called for each unreachable node.
    """
    about = Subject(*await resolve_filter(client, name), is_of_cluster, is_here)
    past = await _newest(client, about, max(limit, 1), since_ms)
    for silence in past.silent:
        told(silence)
    for event in past.events if limit else ():
        show(event)
    async with client.follow_events(
        after=past.last_sequence if is_here else None,
        service=about.service,
        allocation=about.allocation,
        is_of_cluster=is_of_cluster,
        later=None if is_here else past.later,
        told=told,
    ) as events:
        async for event in events:
            show(event)


async def resolve_filter(client: NodeClient, name: str | None) -> tuple[ServiceId | None, AllocationId | None]:
    """Resolve `name` to a service or a single replica."""
    if name is None:
        return None, None
    if name.count("/") == 1 and "." not in name:
        # A removed service is no longer listed, but its events remain available under its full name.
        return ServiceId(name), None
    services = (await client.services()).services
    if is_listing_word(name, services):
        return None, None
    target = resolve_target(name, services)
    return (None, target.copy.id) if isinstance(target, OneReplica) else (target.service.id, None)
