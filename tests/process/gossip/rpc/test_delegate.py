"""Membership delegated to a real Serf agent: the contract, and agent restarts."""

import base64
import random
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from gossip.membership_interface import (
    EventReceived,
    MembersChanged,
    MembershipEvent,
    MemberStatus,
    QueryParams,
    StatusChange,
)
from gossip.rpc.external_agent import SerfMembership
from gossip.rpc.external_agent.member_diff import by_name, diff_members
from gossip.swim_and_serf_messages import Address
from orca.errors import ForbiddenError, NotAvailableError, NotFoundError
from tests.support.contracts.membership import MEMBERSHIP_CHECKS, SEALED_CHECKS, Check, run_check
from tests.support.gossip.rpc.memory_backend import AUTH_KEY as OUR_KEY
from tests.support.gossip.rpc.memory_backend import comes, make_member, served
from tests.support.serf_agent import AUTH_KEY, HOST, Agent, running_agent

pytestmark = pytest.mark.long


class AgentMember:
    """A real agent with our membership in front of it."""

    def __init__(self, agent: Agent, membership: SerfMembership) -> None:
        self.agent = agent
        self.membership = membership

    @property
    def address(self) -> str:
        return self.agent.address

    async def kill(self) -> None:
        await self.agent.kill()


class AgentCluster:
    def __init__(self, stack: AsyncExitStack, keys: Sequence[bytes]) -> None:
        self._stack = stack
        self._encrypt = base64.b64encode(keys[0]).decode() if keys else ""

    async def start(self, node: str, *, tags: Mapping[str, str] | None = None) -> AgentMember:
        pairs = [f"{tag}={value}" for tag, value in (tags or {}).items()]
        agent = await self._stack.enter_async_context(running_agent(node, encrypt=self._encrypt, tags=pairs))
        return AgentMember(agent, await self._stack.enter_async_context(following(agent)))


@asynccontextmanager
async def following(agent: Agent) -> AsyncIterator[SerfMembership]:
    membership = SerfMembership(Address(HOST, agent.rpc_port), AUTH_KEY, random.Random(agent.name))
    async with trio.open_nursery() as nursery:
        with trio.fail_after(20):
            await nursery.start(membership.run)
        yield membership
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def agent_cluster(keys: Sequence[bytes]) -> AsyncIterator[AgentCluster]:
    async with AsyncExitStack() as stack:
        yield AgentCluster(stack, keys)


@pytest.mark.serf
@pytest.mark.parametrize("check", [*MEMBERSHIP_CHECKS, *SEALED_CHECKS], ids=lambda check: check.__name__)
async def test_serf_agent_satisfies_the_contract(check: Check) -> None:
    await run_check(agent_cluster, check)


@pytest.mark.serf
async def test_lost_agent_is_redialed_and_the_change_is_reported() -> None:
    async with running_agent("a", tags=["life=1"]) as first, following(first) as membership:
        news: list[MembershipEvent] = []
        membership.subscribe(news.append)
        await first.kill()
        await comes(lambda: not membership.is_connected)
        with pytest.raises(NotAvailableError, match=r"closed the connection|lost the connection|cannot connect"):
            await membership.send_event("lost")
        assert [member.node for member in membership.members()] == ["a"], "the last list stands"
        extra = [f"-rpc-addr={HOST}:{first.rpc_port}"]
        async with running_agent("a", tags=["life=2"], port=first.port, extra=extra):
            await comes(lambda: membership.is_connected, 30)
            assert membership.members()[0].tags == {"life": "2"}
            assert [one.change for one in news if isinstance(one, MembersChanged)] == [StatusChange.UPDATED]
            await membership.send_event("back")
            await comes(lambda: any(isinstance(one, EventReceived) for one in news))


async def test_wrong_key_fails_immediately() -> None:
    async with served() as at:
        with pytest.raises(ForbiddenError):
            await SerfMembership(at.address, "wrong", random.Random(1)).run()


async def test_response_does_not_reach_a_query_of_another_connection() -> None:
    async with served() as at:
        membership = SerfMembership(at.address, OUR_KEY, random.Random(1))
        async with trio.open_nursery() as nursery:
            await nursery.start(membership.run)
            with pytest.raises(NotFoundError, match="connection"):
                await membership.respond(7, b"")
            await membership.respond(1 << 40 | 7, b"here")
            assert at.backend.pending[7] == b"here"
            nursery.cancel_scope.cancel()
        with pytest.raises(NotAvailableError):
            await membership.ask(QueryParams(name="q"), print)


def test_member_list_diff_describes_the_changes() -> None:
    before = by_name(
        [
            make_member("stays"),
            make_member("dies"),
            make_member("goes"),
            make_member("returns", status=MemberStatus.FAILED),
            make_member("buried", status=MemberStatus.FAILED),
            make_member("forgotten", status=MemberStatus.LEFT),
            make_member("packs"),
            make_member("tagged"),
        ]
    )
    after = by_name(
        [
            make_member("stays"),
            make_member("dies", status=MemberStatus.FAILED),
            make_member("goes", status=MemberStatus.LEFT),
            make_member("returns"),
            make_member("buried", status=MemberStatus.LEFT),
            make_member("packs", status=MemberStatus.LEAVING),
            make_member("tagged", zone="east"),
            make_member("new"),
            make_member("new-dead", status=MemberStatus.FAILED),
        ]
    )
    told = {change.change: [member.node for member in change.members] for change in diff_members(before, after)}
    assert told == {
        StatusChange.JOINED: ["new", "returns"],
        StatusChange.FAILED: ["dies", "new-dead"],
        StatusChange.LEFT: ["buried", "goes"],
        StatusChange.UPDATED: ["tagged"],
        StatusChange.REAPED: ["forgotten"],
    }
    assert diff_members(after, after) == []
