"""Waiting on a node that learns of a rollout's completion before it learns that the replicas are ready."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import cast

import pytest
import trio

from orca.client import NodeClient
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.commands.rollout_waiter import PROPAGATION_S, wait_for
from orca.model.ids import ServiceId, SpecRevision
from orca.model.replicas.allocation import Phase
from orca.model.services.views import ReadyReply, RolloutState, StatusReply
from tests.support.orca.commands.views import allocation_view, service, status


class LateNode:
    address = "late"

    def __init__(self, hears_at: float) -> None:
        self._hears_at = hears_at

    @asynccontextmanager
    async def watch_services(self, _: object) -> AsyncGenerator[AsyncIterator[StatusReply]]:
        async with aclosing(self._replies()) as replies:
            yield replies

    async def _replies(self) -> AsyncGenerator[StatusReply]:
        for is_ready in (False, True):
            yield status(
                service(
                    "web", allocation_view("web", ready=is_ready, phase=Phase.RUNNING), state=RolloutState.COMPLETED
                )
            )
            await trio.sleep_until(self._hears_at)

    async def ready(self, _: object, *, within_s: float) -> ReadyReply:
        return ReadyReply(observation=status().observation)


@pytest.mark.parametrize(("hears_at", "ready"), [(0.5, 1), (3600.0, 0)])
async def test_gossip_is_given_a_moment_to_catch_up_with_the_log(
    hears_at: float, ready: int, autojump_clock: trio.abc.Clock
) -> None:
    goal = Goal(service=ServiceId("default/web"), kind=GoalKind.HEALTHY, revision=SpecRevision(1))
    outcome = await wait_for(cast("NodeClient", LateNode(hears_at)), (goal,), lambda _: None)
    assert (outcome.failures, outcome.services[0].ready) == ((), ready)
    assert trio.current_time() == min(hears_at, PROPAGATION_S)
