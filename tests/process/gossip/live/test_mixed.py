"""Serf and Orca agents in one cluster agree on membership."""

import base64
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from gossip.serf import (
    EventRequested,
    LeaveRequested,
    QueryEnded,
    QueryRequested,
    QueryResponseReceived,
    RespondRequested,
    RotationEnded,
    RotationRequested,
    TagsChanged,
)
from gossip.swim_and_serf_messages import Address
from tests.support.gossip.live.member import LiveMember, live_member
from tests.support.ports import free_port
from tests.support.serf_agent import HOST, SEEN_S, Agent, join_local, running_agent

pytestmark = [pytest.mark.long, pytest.mark.serf]
KEY = bytes(range(32))
NEW_KEY = bytes(range(1, 33))
MISSED = ("nodes reported success", "Missing acks from")
"""What `serf keys` and `serf reachability` say when a query missed somebody."""
WAYS = pytest.mark.parametrize("key", [b"", KEY], ids=["plain", "sealed"])


def all_alive(*names: str) -> dict[str, str]:
    return dict.fromkeys(names, "alive")


@asynccontextmanager
async def mixed(key: bytes, agents: int = 3, ours: int = 3) -> AsyncIterator[tuple[list[Agent], list[LiveMember]]]:
    """So many of each, all of which see all."""
    encrypt = base64.b64encode(key).decode() if key else ""
    async with AsyncExitStack() as stack:
        real: list[Agent] = []
        for number in range(agents):
            starting = running_agent(f"real{number}", encrypt=encrypt, profile="local", tags=(f"place=r{number}",))
            real.append(await stack.enter_async_context(starting))
        for agent in real[1:]:
            await join_local(partial(agent.command, "join", real[0].address))
        own = [
            await stack.enter_async_context(
                live_member(f"ours{number}", keys=(key,) if key else (), tags={"place": f"o{number}"})
            )
            for number in range(ours)
        ]
        for number, member in enumerate(own):
            await join_local(partial(member.join, Address(HOST, real[number % agents].port)))
        names = all_alive(*(agent.name for agent in real), *(member.name for member in own))
        for member in own:
            await member.sees(names)
        for agent in real:
            await agent.sees(names)
        yield real, own


async def heard_by_all(agent: Agent, *words: str, until: str = "") -> str:
    """What `serf WORDS...` says once nobody missed it, at the fifth attempt at the latest.

    A query is not repeated by push/pull, and the `local` profile sends each broadcast twice: among four members
    one in 27 queries misses a member. The real command then fails, and the operator repeats it.
    """
    said = ""
    for attempt in range(5):
        try:
            said = " ".join((await agent.command(*words)).split())
        except AssertionError as error:
            if attempt == 4 or not any(words in str(error) for words in MISSED):
                raise
            continue
        if until in said:
            return said
    raise AssertionError(f"serf {words} never said {until!r}: {said}")


@WAYS
async def test_three_serf_agents_and_three_orca_agents_agree_on_all_events(key: bytes) -> None:
    """One cluster for all of it, since each takes its time to form; who ends does so last."""
    async with mixed(key) as (real, ours):
        await tags_are_seen_and_change(real, ours)
        await events_reach_all(real, ours)
        await queries_are_answered(real, ours)
        said = await heard_by_all(real[0], "reachability")
        assert "All nodes are reachable" in said or "Successfully contacted all live nodes" in said, said
        if key:
            await a_real_agent_rotates_the_key(real, ours)
            await one_of_ours_rotates_the_key(real, ours)
        await leaves_are_seen(real, ours)
        await deaths_are_seen(real, ours)


async def tags_are_seen_and_change(real: list[Agent], ours: list[LiveMember]) -> None:
    listed = await real[0].command("members")
    assert "place=o2" in next(line for line in listed.splitlines() if line.startswith("ours2"))
    assert tags_of(ours[0], "real1") == {"place": "r1"}
    await real[1].command("tags", "-set", "role=db")
    ours[1].driver.submit(TagsChanged(tags={"orca": "test", "role": "web"}))
    for member in ours:
        await member.until(lambda member=member: tags_of(member, "real1").get("role") == "db", "the new tag")  # type: ignore[misc]
    for agent in real:
        await agent.says("members", lambda said: "role=web" in said)


def tags_of(member: LiveMember, name: str) -> dict[str, str]:
    found = member.machine.serf.member(name)
    assert found is not None
    return dict(found.tags)


async def events_reach_all(real: list[Agent], ours: list[LiveMember], name: str = "before") -> None:
    await real[0].command("event", "-coalesce=false", f"{name}-from-real", "some words")
    ours[1].driver.submit(EventRequested(name=f"{name}-from-ours", payload=b"x"))
    for member in ours:
        await member.hears(f"{name}-from-real", b"some words")
        await member.hears(f"{name}-from-ours", b"x")
        assert member.events().count((f"{name}-from-real", b"some words")) == 1
    for agent in real:
        await agent.hears(f"{name}-from-real")
        await agent.hears(f"{name}-from-ours")


async def queries_are_answered(real: list[Agent], ours: list[LiveMember]) -> None:
    for member in ours:

        def answer(query: object, member: LiveMember = member) -> None:
            member.driver.submit(RespondRequested(key=query.key, payload=b"here is " + member.name.encode()))  # type: ignore[attr-defined]

        member.on_query = answer
    said = await heard_by_all(real[0], "query", "-timeout=1s", "where", until="Total Responses: 3")
    assert all(f"here is {member.name}" in said for member in ours)

    assert await reaches_all(ours[0], {"ours1", "ours2"})


async def reaches_all(member: LiveMember, expected: set[str]) -> bool:
    """Whether `expected` all respond to one query, at the fifth attempt at the latest; see `heard_by_all`."""

    def news(kind: type, handle: int) -> list:
        return [one for one in member.news if isinstance(one, kind) and one.handle == handle]

    def is_complete(handle: int) -> bool:
        return {one.node for one in news(QueryResponseReceived, handle)} >= expected

    for handle in range(1, 6):
        member.driver.submit(QueryRequested(handle=handle, name="where", timeout_s=3.0))
        await member.until(lambda handle=handle: is_complete(handle) or news(QueryEnded, handle), "the responses")
        if is_complete(handle):
            return True
    return False


async def a_real_agent_rotates_the_key(real: list[Agent], ours: list[LiveMember]) -> None:
    old, new = (base64.b64encode(key).decode() for key in (KEY, NEW_KEY))
    await heard_by_all(real[0], "keys", "-list", until=f"{old} [6/6]")
    await heard_by_all(real[0], "keys", "-install", new)
    await heard_by_all(real[0], "keys", "-use", new)
    await heard_by_all(real[0], "keys", "-remove", old)
    said = await heard_by_all(real[0], "keys", "-list", until=f"{new} [6/6]")
    assert old not in said
    for member in ours:
        assert member.ring is not None
        assert list(member.ring.keys) == [NEW_KEY]
    await events_reach_all(real, ours, "rotated-by-real")


async def one_of_ours_rotates_the_key(real: list[Agent], ours: list[LiveMember]) -> None:
    ours[1].driver.submit(RotationRequested(key=KEY))

    def ends() -> list[RotationEnded]:
        return [one for one in ours[1].news if isinstance(one, RotationEnded)]

    await ours[1].until(ends, "the end of the rotation", 60)
    assert ends()[0].is_done, ends()[0]
    said = await heard_by_all(real[0], "keys", "-list", until=f"{base64.b64encode(KEY).decode()} [6/6]")
    assert base64.b64encode(NEW_KEY).decode() not in said
    await events_reach_all(real, ours, "rotated-by-ours")


async def leaves_are_seen(real: list[Agent], ours: list[LiveMember]) -> None:
    ours[2].driver.submit(LeaveRequested())
    await ours[2].leaves()
    await real[2].command("leave")
    left = {**all_alive("real0", "real1", "ours0", "ours1"), "real2": "left", "ours2": "left"}
    for agent in real[:2]:
        await agent.sees(left)
    for member in ours[:2]:
        await member.sees(left)


async def deaths_are_seen(real: list[Agent], ours: list[LiveMember]) -> None:
    await real[1].kill()
    ours[1].scope.cancel()
    await real[0].logs("EventMemberFailed: ours1")
    expected = {**all_alive("real0", "ours0"), "real1": "failed", "ours1": "failed", "real2": "left", "ours2": "left"}
    await real[0].sees(expected)
    await ours[0].sees(expected)


async def test_agent_rejoins_from_its_snapshot(tmp_path: Path) -> None:
    port, snapshot = free_port(), tmp_path / "serf.snapshot"
    extra = (f"-snapshot={snapshot}", "-rejoin")
    async with live_member("ours0") as ours:
        async with running_agent("real0", port=port, extra=extra, join=(str(ours.address),)):
            with trio.fail_after(SEEN_S):
                while (
                    "alive: ours0" not in snapshot.read_text()
                ):  # it writes when something happens, half a second later
                    ours.driver.submit(EventRequested(name="something"))
                    await trio.sleep(0.2)
        async with running_agent("real0", port=port, extra=extra) as again:
            await again.logs("Re-joined to previously known node: ours0")
            await ours.sees(all_alive("ours0", "real0"))
            await again.sees(all_alive("ours0", "real0"))
