"""Filter expressions select the same members in Orca as in a real Serf agent."""

import pytest
import trio

from gossip.membership_interface import Acked, MemberStatus, QueryParams
from gossip.rpc.requests import FilterMembers
from gossip.rpc.server.filters import member_selector
from gossip.swim_and_serf_messages import Address, TagFilter
from orca.errors import InvalidRequestError, NodeUnreachableError
from tests.gossip.live.member import live_member
from tests.gossip.rpc.test_agent import client_of, until_status
from tests.gossip.serf.test_filter_regex import INVALID, MATCHES
from tests.serf_agent import HOST, running_agent

pytestmark = [pytest.mark.serf, pytest.mark.integration]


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


@pytest.mark.slow
async def test_query_filters_agree_with_serf() -> None:
    texts = sorted({text for _, text, _ in MATCHES})
    tags = {str(number): text for number, text in enumerate(texts)}
    async with running_agent("real") as agent, client_of(agent) as client, live_member("ours", tags=tags) as ours:
        await client.change_tags(tags)
        await ours.join(Address(HOST, agent.port))
        await until_status(client, "ours", MemberStatus.ALIVE)

        async def check(expression: str, text: str, is_match: bool) -> None:
            filters = (TagFilter(tag=str(texts.index(text)), expression=expression),)
            async with client.ask(QueryParams(name="q", filters=filters, wants_ack=True, timeout_s=2.0)) as responses:
                # At the deadline the agent sometimes streams an empty record, without a node.
                acks = {response async for response in responses if response.node}
            assert acks == ({Acked("real"), Acked("ours")} if is_match else set()), ascii((expression, text))

        async with trio.open_nursery() as nursery:
            for case in [*MATCHES, *((expression, "a", False) for expression in INVALID)]:
                nursery.start_soon(check, *case)
                await trio.sleep(0.1)
