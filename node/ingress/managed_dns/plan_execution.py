"""Apply a plan to its zone in rounds, because a provider may take many seconds to carry out each change."""

from collections.abc import Awaitable, Callable

import structlog

from node.ingress.managed_dns.zone_plan import ZonePlan, stages
from node.ingress.managed_dns.zone_session import ZoneSession
from orca.errors import NotAvailableError, NotLeaderError

_log = structlog.get_logger("orca.dns")


async def execute_plan(plan: ZonePlan, session: ZoneSession, confirm: Callable[[], Awaitable[float]]) -> None:
    """Start the next stage of every name, wait for all of them, and repeat.

    `confirm` returns a recent time at which this node had the right to write. Raises its NotLeaderError, or
    NotAvailableError after trying the other names.
    """
    remaining = {domain: stages(changes) for domain, changes in plan.changes.items()}
    failures: dict[str, str] = {}
    while remaining and session.is_usable:
        current = {domain: later.pop(0) for domain, later in remaining.items()}
        for domain, changes in current.items():
            try:
                for change in changes if session.is_usable else ():
                    await session.start(change, await confirm())
                    after = change.after
                    _log.info("changing DNS records", name=after.name, type=after.type, values=sorted(after.values))
            except NotLeaderError:
                raise
            except NotAvailableError as error:
                failures[domain] = error.message
        rejected = await session.finish() if session.is_usable else {}
        for domain, changes in current.items():
            if problem := rejected.get(changes[0].after.name):
                failures.setdefault(domain, problem)
        remaining = {domain: later for domain, later in remaining.items() if later and domain not in failures}
    if failures:
        domain, problem = next(iter(failures.items()))
        raise NotAvailableError(f"{domain}: {problem}")
