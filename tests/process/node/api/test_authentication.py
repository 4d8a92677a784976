"""Authentication over real sockets: challenges, and floods of wrong tokens."""

import os
from pathlib import Path

import pytest
import trio
import trio.testing

from node.api.auth_throttle import BURST, BURST_IN_ALL
from node.api.server import ApiListen
from orca.client import Credentials, NodeAddress, open_client, plain_reads
from orca.errors import ForbiddenError, UnauthorizedError
from orca.http import unix_connector
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.deploys.requests import DeployRequest
from tests.support.node.api.fake_node import REPLICA, FakeControl, spec
from tests.support.node.api.raw import Told, ask, converse, make_api, parse, serving

GUESSES = int(os.environ.get("ORCA_WRONG_TOKENS", "10000"))
GUESSES_AT_ONCE = 25
"""On one connection, without waiting for answers."""
HONEST_CALLS = 20


async def test_git_is_asked_for_a_password_and_others_for_a_token() -> None:
    async with serving(FakeControl(), trusts_loopback=False) as addresses:
        for path, scheme in (("/v1/git/shop/info/refs?service=git-receive-pack", "Basic"), ("/v1/status", "Bearer")):
            answer = await ask(addresses.tcp[0], "GET", path)
            assert (answer.status, answer.headers["www-authenticate"].partition(" ")[0]) == (401, scheme)


async def test_wrong_token_flood_is_counted_audited_once_and_blocks_no_others() -> None:
    """Connection after connection guesses as fast as it can for as long as somebody with a right works on."""
    control, told = FakeControl(), Told()
    await control.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="test"))
    token = control.access.add("ci", ApiRole.DEPLOYER)
    wrong = (
        b"POST /v1/services/default/web/stop HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n"
        b"Authorization: Bearer orca-api-cixx-" + b"a" * 52 + b"\r\n\r\n"
    )
    api, trail = make_api(control, told=told, trusts_loopback=False)
    sent, heard = [0], {401: 0, 429: 0}
    waits_s: list[float] = []

    async def guess(address: tuple[str, int]) -> None:
        while sent[0] < GUESSES or len(waits_s) < HONEST_CALLS:
            answers = await converse(address, wrong * GUESSES_AT_ONCE)
            sent[0] += GUESSES_AT_ONCE
            for status in heard:
                heard[status] += answers.count(b"HTTP/1.1 %d" % status)

    async with trio.open_nursery() as server:
        server.start_soon(trail.run)
        address = (await server.start(api.serve, ApiListen(host="127.0.0.1"))).tcp[0]
        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(guess, address)
            for _ in range(HONEST_CALLS):
                began_at = trio.current_time()
                answer = await ask(
                    address, "POST", "/v1/services/default/web/stop", authorization=f"Bearer {token.text}"
                )
                assert answer.status == 200
                waits_s.append(trio.current_time() - began_at)
        await told.wait(1)
        server.cancel_scope.cancel()
    assert max(waits_s) < 5, "who has a right does not wait for those that have none"
    limiter = api.trust.limiter
    assert limiter.refused >= GUESSES // GUESSES_AT_ONCE - 8, "the first over the limit on each connection ends it"
    assert limiter.refused >= heard[429] > 0
    assert limiter.failures == heard[401] >= BURST
    assert limiter.failures <= BURST_IN_ALL, "however many come, few are told more than to go away"
    assert [(one.action, one.result) for one in told.audit_events] == [("stop_service", "unauthorized")]
    assert len([call for call in control.calls if call[0] == "stop"]) == HONEST_CALLS


async def test_flooding_client_gets_retry_after_and_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.api.auth_throttle.REFILL_PER_S", 0.0)
    control = FakeControl()
    async with serving(control, trusts_loopback=False) as addresses:
        answers = [await ask(addresses.tcp[0], "GET", "/v1/status") for _ in range(BURST + 1)]
    assert [one.status for one in answers] == [401] * BURST + [429]
    assert answers[0].headers["www-authenticate"] == 'Bearer realm="orca"'
    assert (answers[-1].headers["retry-after"], answers[-1].headers["connection"]) == ("2", "close")
    assert answers[-1].error()["code"] == "rate_limited"


async def test_exec_session_ends_on_revocation() -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.DEPLOYER)
    async with serving(control, trusts_loopback=False) as addresses:
        host, port = addresses.tcp[0]
        credentials = Credentials(token=token.text)
        async with (
            open_client(NodeAddress(host=host, port=port), credentials=credentials) as client,
            client.exec(REPLICA, ("wait",), stdin=True) as channel,
        ):
            await channel.receive()
            del control.access.state.api_tokens[token.id]
            with trio.fail_after(20), pytest.raises(UnauthorizedError, match=r"token:ci: .*revoked"):
                await channel.receive()
        assert control.open_execs == 0
        with pytest.raises(UnauthorizedError):
            async with (
                open_client(NodeAddress(host=host, port=port), credentials=credentials) as client,
                client.exec(REPLICA, ("wait",)),
            ):
                pass


# What stays as it was, and the client's side


async def test_address_based_trust_is_guarded_against_browser_requests() -> None:
    control = FakeControl()
    async with serving(control, ApiListen(host="0.0.0.0"), trusts_loopback=True) as addresses:
        address = ("127.0.0.1", addresses.tcp[0][1])
        assert (await ask(address, "GET", "/v1/status")).status == 200
        assert (await ask(address, "GET", "/v1/status", host="evil.example")).status == 403
        answer = await ask(address, "POST", "/v1/gossip/pause", origin="http://evil.example")
        assert answer.status == 403
        assert not control.membership.is_paused


async def test_clients_send_their_token_on_every_transport(tmp_path: Path) -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.VIEWER)
    path = str(tmp_path / "api.sock")
    async with serving(control, ApiListen(host="127.0.0.1", socket_path=path), trusts_loopback=False) as addresses:
        host, port = addresses.tcp[0]
        there = NodeAddress(host=host, port=port)
        credentials = Credentials(token=token.text)
        async with open_client(there, credentials=credentials) as client:
            assert (await client.status()).leader
            with pytest.raises(ForbiddenError, match="is a viewer"):
                await client.pause_gossip(is_paused=True)
        reads = plain_reads(there, credentials=credentials)
        assert (await trio.to_thread.run_sync(lambda: trio.run(reads.status))).leader
        async with open_client(there) as client:
            with pytest.raises(UnauthorizedError, match="token is required"):
                await client.status()
        async with await unix_connector(path)() as stream:
            await stream.send_all(b"GET /v1/status HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            got = b""
            async for piece in stream:
                got += piece
    assert parse(got).status == 200
