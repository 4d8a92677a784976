"""After a deploy, wait briefly until the projects that ask for failover are protected, or have begun their history."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final

import trio

from orca.client.reads import NodeReads
from orca.commands.progress import Notice, Report, SpecWarning
from orca.commands.switch_project import starting_services
from orca.errors import OrcaError
from orca.model.failover.views import FailoverState, FailoverView
from orca.model.ids import ProjectName

PROTECTION_S: Final = 45.0
"""Enough for the first copy of a small project. A larger one goes on in the background."""
_POLL_S: Final = 0.25
_PASSING: Final = frozenset({FailoverState.PREPARING, FailoverState.SWITCHING, FailoverState.DOWN})


async def wait_for_protection(
    client: NodeReads, projects: Collection[ProjectName], committed: int, report: Report, timeout_s: float | None = None
) -> tuple[FailoverView, ...]:
    """Return where `projects` stand after state revision `committed`, and warn about all that is not protected."""
    views: tuple[FailoverView, ...] = ()
    starting: list[str] = []
    told, failure = set(), "the node did not respond in time"
    with trio.move_on_after(PROTECTION_S if timeout_s is None else min(timeout_s, PROTECTION_S)):
        while True:
            try:
                reply = await client.services()
            except OrcaError as error:
                failure = error.message
            else:
                if reply.observation.state_revision >= committed:
                    views = tuple(view for view in reply.failover if view.project in projects)
                    starting = [name for view in views for name in starting_services(view, reply.services)]
                    if not starting and not any(map(_is_under_way, views)):
                        break
            for view in views:
                if view.change and (view.project, view.change) not in told:
                    told.add((view.project, view.change))
                    report(Notice(text=f"{view.project}: {view.change}"))
            await trio.sleep(_POLL_S)
    for project in sorted(set(projects) - {view.project for view in views}):
        report(SpecWarning(text=f"it is not known whether {project} is protected: {failure}; see `orca status`"))
    for text in _warnings(views, starting):
        report(SpecWarning(text=text))
    return views


def _is_under_way(view: FailoverView) -> bool:
    if view.state is FailoverState.UNPROTECTED and view.volumes:
        # A new standby rejects the first copy until it has created its pool, which the owner reports as a failure.
        return any(one.is_alive and not one.has_data and not one.fault for one in view.standbys)
    return view.state in _PASSING


def _warnings(views: Iterable[FailoverView], starting: Collection[str]) -> Iterator[str]:
    for view in views:
        if view.state in _PASSING and not view.problem:
            lack = "is not in its pool yet" if view.is_history_only else "is not protected yet"
            yield f"{view.project} {lack}; `orca status` shows when it is"
        yield from (f"{view.project}: {text}" for text in view.notices)
    if starting:
        yield f"not ready at the moment: {', '.join(starting)}; see `orca ps`"
