"""The doctor's findings about backups: from the state, and from each node that writes to a destination."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.app_data.backups.job_catalog import file_jobs, left_out
from node.app_data.backups.repository.peer_rpc import CheckDestinations
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.views import repository_problems
from node.app_data.backups.scheduler import Destination
from orca.errors import OrcaError
from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import Finding

_RESPONSE_S: Final = 18.0


async def cluster_findings(runner: RepositoryRunner) -> list[Finding]:
    """Check every destination. The doctor reports nodes that do not respond by itself."""
    state, found = runner.proposer.state, dict[NodeId, tuple[Finding, ...]]()
    known = state.known_backups
    nodes = {runner.node, *known.plans, *(() if known.repository is None else (known.repository.runner,))}

    async def ask(node: NodeId) -> None:
        with suppress(OrcaError):
            found[node] = (await runner.peers.call(node, CheckDestinations())).findings

    with trio.move_on_after(_RESPONSE_S):
        async with trio.open_nursery() as nursery:
            for node in filter(runner.is_alive, nodes):
                nursery.start_soon(ask, node)
    return [finding for node in sorted(found) for finding in found[node]] + [
        Finding(severity=severity, subject="backups", message=text, mend=fix)
        for severity, text, fix in recorded_problems(state)
    ]


async def local_findings(destinations: Sequence[Destination]) -> list[Finding]:
    """Check this node's destinations at the same time, so that those that hang are still reported in time."""
    found: dict[int, list[Finding]] = {}

    async def check(index: int) -> None:
        found[index] = await destinations[index].check()

    async with trio.open_nursery() as nursery:
        for index in range(len(destinations)):
            nursery.start_soon(check, index)
    return [finding for index in sorted(found) for finding in found[index]]


def recorded_problems(state: ClusterState) -> Iterator[tuple[Severity, str, str]]:
    """Yield the severity, message and fix of each problem that the state shows."""
    known = state.known_backups
    if known.plans and not state.settings.backup_recipient:
        yield Severity.ERROR, "are scheduled, but there is no recovery key", "orca backup key --new"
    for job in file_jobs(state):
        if job.failure:
            subject = "" if job.item is None else f"of {job.item.volume} "
            yield Severity.WARNING, f"{subject}failed at the last attempt: {job.failure}", "orca backup ls"
    if known.repository is not None:
        yield from repository_problems(state, known.repository)
    for volume, reason in left_out(state).items():
        yield Severity.INFO, f"leave out volume {volume}: {reason}", ""
