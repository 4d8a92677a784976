"""Filter expressions select the same members in Orca as in a real Serf agent."""

from contextlib import AsyncExitStack

import pytest
import trio

from gossip.membership_interface import Acked, MemberStatus, QueryParams
from gossip.rpc.requests import FilterMembers
from gossip.rpc.server.filters import member_selector
from gossip.swim_and_serf_messages import Address, TagFilter
from orca.errors import InvalidRequestError, NodeUnreachableError
from tests.process.gossip.rpc.test_agent import client_of, until_status
from tests.support.gossip.live.member import live_member
from tests.support.serf_agent import HOST, running_agent
from tests.unit.gossip.serf.test_filter_regex import INVALID, MATCHES

pytestmark = pytest.mark.serf


async def test_member_filters_agree_with_serf() -> None:
    cases = [(expression, text) for expression, text, _ in MATCHES]
    cases += [("web", "my-web"), ("a|b", "ax"), ("a|b", "xa"), ("(?i)WEB", "web"), ("*a", "a"), ("a\\", "a$")]
    async with running_agent("real") as agent, client_of(agent) as client:
        for expression, text in cases:
            await client.change_tags({"t": text})
            (member,) = await client.members()
            assert member.tags == {"t": text}
            theirs = bool(await client.members_filtered({"t": expression}))
            assert member_selector(FilterMembers(tags={"t": expression}))(member) is theirs, ascii((expression, text))


@pytest.mark.parametrize("expression", INVALID, ids=ascii)
async def test_invalid_member_filters_fail_in_both(expression) -> None:
    with pytest.raises(InvalidRequestError):
        member_selector(FilterMembers(tags={"t": expression}))
    async with running_agent("real") as agent, client_of(agent) as client:
        assert len(await client.members_filtered({"t": ".*"})) == 1
        with pytest.raises(NodeUnreachableError):  # Serf closes the connection
            await client.members_filtered({"t": expression})


async def test_query_filters_agree_with_serf() -> None:
    texts = sorted({text for _, text, _ in MATCHES})
    tags = {str(number): text for number, text in enumerate(texts)}
    async with running_agent("real") as agent, client_of(agent) as client, live_member("ours", tags=tags) as ours:
        await client.change_tags(tags)
        await ours.join(Address(HOST, agent.port))
        await until_status(client, "ours", MemberStatus.ALIVE)

        both = {Acked("real"), Acked("ours")}
        async with AsyncExitStack() as stack:

            async def ask(*filters: TagFilter) -> trio.MemoryReceiveChannel:
                question = QueryParams(name="q", filters=filters, wants_ack=True, timeout_s=60.0)
                return await stack.enter_async_context(client.ask(question))

            matched, unmatched = [], []
            for expression, text, is_match in [*MATCHES, *((expression, "a", False) for expression in INVALID)]:
                acks = await ask(TagFilter(tag=str(texts.index(text)), expression=expression))
                (matched if is_match else unmatched).append((ascii((expression, text)), acks))
                await trio.sleep(0.1)
            matched.append(("an unfiltered query, sent after all others", await ask()))
            for case, acks in matched:
                found = set()
                with trio.move_on_after(20):
                    while len(found) < 2:
                        found.add(await acks.receive())
                assert found == both, case
            await trio.sleep(0.5)  # one packet can carry several queries, in any order
            for case, acks in unmatched:
                assert not acks.statistics().current_buffer_used, case
