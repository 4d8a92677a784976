"""Wait for rollouts by feeding the node's watch stream to the state machine in `rollout_tracker`."""

import math
from contextlib import suppress
from typing import Final

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.name_resolution import slot_name
from orca.commands.progress import Reconnecting, Report, Waiting
from orca.commands.rollout_tracker import Goal, GoalKind, Rollout, ServiceFailure, Verdict, is_short_of_ready
from orca.errors import DeployFailedError, NodeUnreachableError, NotAvailableError, OrcaError, Problem
from orca.model.alerts.views import DiagnosisReply
from orca.model.ids import AllocationId, ServiceId, display_name
from orca.model.observation import NodeSilence
from orca.model.services.views import ServiceView
from orca.model.units import format_duration
from orca.timing.backoff import Backoff

LOG_LINES_SHOWN: Final = 10
REPLICAS_EXPLAINED_MAX: Final = 3
_RECONNECT: Final = Backoff(first_s=0.1, max_s=2.0)
NODE_AWAY_S_MAX: Final = 30.0
PROPAGATION_S: Final = 3.0
"""Time for other nodes to learn that replicas are ready: about ten gossip rounds."""
_LOG_DEADLINE_S: Final = 5.0


class WaitOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """Result of a wait: the last seen services, the failures, their diagnoses and the last log lines.

    `silent` lists live nodes that did not confirm in time that they route to the new replicas.
    """

    services: tuple[ServiceView, ...] = ()
    failures: tuple[ServiceFailure, ...] = ()
    logs: dict[AllocationId, tuple[str, ...]] = {}
    silent: tuple[NodeSilence, ...] = ()
    diagnoses: dict[ServiceId, DiagnosisReply] = {}

    def error(self) -> DeployFailedError | None:
        """Return the failures as one error, or None on success."""
        if not self.failures:
            return None
        problems = tuple(
            Problem(message=f"{replica.phase.value}: {replica.reason or 'not ready'}", key=slot_name(replica))
            for failure in self.failures
            for replica in failure.unhealthy[:REPLICAS_EXPLAINED_MAX]
        )
        sentences = [f"{display_name(failure.service)}: {failure.message}" for failure in self.failures]
        return DeployFailedError("; ".join(sentences), problems=problems)


async def wait_for(
    client: NodeClient, goals: tuple[Goal, ...], report: Report, *, timeout_s: float | None = None
) -> WaitOutcome:
    """Watch until all `goals` are reached or have failed, for at most `timeout_s` (None: no limit).

    On success, every live node routes to the new replicas or is listed in the outcome. A lost connection is retried for
    30 s; other API errors propagate. Rollout failures are returned, not raised.
    """
    if not goals:
        return WaitOutcome()
    watcher = _Watcher(client, goals, report)
    with trio.move_on_after(math.inf if timeout_s is None else timeout_s):
        await watcher.run()
    verdict = watcher.verdict or watcher.machine.expire(format_duration(timeout_s or 0.0))
    if not verdict.failures and any(goal.kind is GoalKind.HEALTHY for goal in goals):
        await watcher.catch_up()
    return WaitOutcome(
        services=tuple(watcher.seen.values()),
        failures=verdict.failures,
        logs=await _last_lines(client, verdict.failures),
        diagnoses=await _diagnoses(client, verdict.failures),
        silent=() if verdict.failures else await _wait_for_all_nodes(client, goals),
    )


class _Watcher:
    """Feeds the state machine from the watch stream, reconnecting as needed."""

    def __init__(self, client: NodeClient, goals: tuple[Goal, ...], report: Report) -> None:
        self.machine = Rollout(goals)
        self.seen: dict[ServiceId, ServiceView] = {}
        self.verdict: Verdict | None = None
        self._client = client
        self._names = tuple(dict.fromkeys(goal.service for goal in goals))
        self._report = report
        self._last_answer_at = trio.current_time()

    async def run(self) -> None:
        """Run until there is a verdict. Raise if the node stays unreachable or returns an error."""
        pause_s = _RECONNECT.first_s
        while True:
            answered_at = self._last_answer_at
            try:
                self.verdict = await self._follow()
                cause: OrcaError = NodeUnreachableError(f"{self._client.address} closed the stream")
            except (NodeUnreachableError, NotAvailableError) as error:
                cause = error
            if self.verdict is not None:
                return
            if trio.current_time() - self._last_answer_at > NODE_AWAY_S_MAX:
                raise cause
            pause_s = _RECONNECT.after_s(0 if self._last_answer_at > answered_at else pause_s)
            self._report(Reconnecting(reason=cause.message))
            await trio.sleep(pause_s)

    async def catch_up(self) -> None:
        """Wait briefly until the node sees the ready replicas that the leader saw when it completed the rollout."""
        if not any(map(is_short_of_ready, self.seen.values())):
            return
        with trio.move_on_after(PROPAGATION_S), suppress(OrcaError):  # the change has succeeded either way
            async with self._client.watch_services(self._names) as replies:
                async for reply in replies:
                    self.seen.update({view.id: view for view in reply.services})
                    if not any(map(is_short_of_ready, reply.services)):
                        return

    async def _follow(self) -> Verdict | None:
        """Watch until there is a verdict or the stream ends. A new stream begins with the current state."""
        while True:
            with trio.CancelScope() as look_again:
                return await self._watch(look_again)

    async def _watch(self, look_again: trio.CancelScope) -> Verdict | None:
        async with self._client.watch_services(self._names) as replies:
            async for reply in replies:
                self._last_answer_at = trio.current_time()
                self.seen.update({view.id: view for view in reply.services})
                step = self.machine.observe(reply.services, self._last_answer_at, reply.observation.state_revision)
                look_again.deadline = self.machine.deadline()
                self._report(Waiting(step=step))
                if step.verdict is not None:
                    return step.verdict
        return None


async def _wait_for_all_nodes(client: NodeClient, goals: tuple[Goal, ...]) -> tuple[NodeSilence, ...]:
    """Wait until all live nodes route to the new replicas. Return those that do not confirm in time."""
    services = tuple(dict.fromkeys(goal.service for goal in goals if goal.kind is GoalKind.HEALTHY))
    if not services:
        return ()
    try:
        return (await client.ready(services, within_s=PROPAGATION_S)).silent
    except OrcaError:
        return ()  # the change has succeeded


async def _diagnoses(client: NodeClient, failures: tuple[ServiceFailure, ...]) -> dict[ServiceId, DiagnosisReply]:
    """Ask the node why the first few services failed."""
    found = {}
    # Services that only waited for a failed job, or went back with another, have no unhealthy replica to explain.
    with_replicas = [failure for failure in failures if failure.unhealthy]
    for failure in (with_replicas or failures)[:REPLICAS_EXPLAINED_MAX]:
        with trio.move_on_after(_LOG_DEADLINE_S), suppress(OrcaError):
            found[failure.service] = await client.diagnosis(failure.service)
    return {service: one for service, one in found.items() if one.summary is not None}


async def _last_lines(client: NodeClient, failures: tuple[ServiceFailure, ...]) -> dict[AllocationId, tuple[str, ...]]:
    """Fetch the last log lines of failed replicas, skipping any that time out."""
    lines: dict[AllocationId, tuple[str, ...]] = {}
    for failure in failures:
        for replica in failure.unhealthy[:REPLICAS_EXPLAINED_MAX]:
            with trio.move_on_after(_LOG_DEADLINE_S):
                try:
                    async with client.logs(allocation=replica.id, tail=LOG_LINES_SHOWN, is_redacted=True) as records:
                        lines[replica.id] = tuple([record.text async for record in records])
                except OrcaError:
                    # A replica that never started has no logs. Do not mask the failure.
                    continue
    return {replica: texts for replica, texts in lines.items() if texts}
