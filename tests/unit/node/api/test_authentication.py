"""Authentication by token and peer address, failure limits and revocation, over in-memory streams."""

import base64
import contextlib
from collections.abc import AsyncGenerator, Callable

import msgspec
import pytest
import trio
import trio.testing

from consensus.state.handlers.access.tokens import api_token_problem
from node.api.auth_throttle import ADDRESSES_MAX, BURST, FailureLimiter
from node.api.authentication import RECHECK_S, Authenticator, ClientAuth, is_loopback
from node.api.caller import Peer, PeerKind
from node.api.forwarded_identity import ForwardedIdentity, verify_identity
from node.api.local_access.policy import LoopbackTrust
from orca.errors import ErrorEnvelope, ForbiddenError, RateLimitedError, UnauthorizedError
from orca.http import Request
from orca.model.access.api_token import ApiToken, make_api_token, parse_api_token
from orca.model.access.roles_and_ca_states import ApiRole, Author, TokenGrant
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import TokenId
from orca.model.units import Instant, WallMs
from tests.support.node.api.fake_node import FakeControl, spec
from tests.support.node.api.raw import make_api

FAR = Peer(kind=PeerKind.TCP, address="10.0.0.9", port=7)


class NoBytes:
    """The body of a request that has none."""

    def __aiter__(self) -> NoBytes:
        return self

    async def __anext__(self) -> bytes:
        raise StopAsyncIteration


def request(*fields: tuple[str, str]) -> Request:
    return Request("GET", "/v1/status", fields, "", NoBytes())


def trust(
    control: FakeControl, *, uid: int = 1000, loopback: bool = False, now: Callable[[], float] = lambda: 0.0
) -> Authenticator:
    mode = LoopbackTrust.EVERYONE if loopback else LoopbackTrust.NOBODY
    return Authenticator(control.tokens, lambda: Instant(now()), owner_uid=uid, loopback=mode)


def bearer(token: ApiToken) -> tuple[str, str]:
    return "authorization", f"Bearer {token.text}"


def test_token_round_trips_and_lookalikes_are_rejected() -> None:
    made = make_api_token(TokenId("abcd2345"), bytes(range(32)))
    assert parse_api_token(made.text) == made
    assert len(made.secret) == 52
    for wrong in ("", made.text[:-1], made.text + "a", made.text.upper(), "orca-" + made.text[9:], made.text + "\n"):
        assert parse_api_token(wrong) is None, wrong


async def test_new_session_is_accepted_by_a_node_that_hears_of_it_a_moment_later(autojump_clock) -> None:
    control = FakeControl()
    token = control.access.add("sessionabcd", ApiRole.VIEWER)
    record = control.access.state.api_tokens.pop(token.id)
    auth = ClientAuth(trust(control), FAR)
    with pytest.raises(UnauthorizedError):
        await auth.identify(request(bearer(token)))

    async def replicate() -> None:
        await trio.sleep(0.3)
        control.access.state.api_tokens[token.id] = record

    async with trio.open_nursery() as nursery:
        nursery.start_soon(replicate)
        assert (await auth.identify(request(bearer(token)))).token == token.id

    websocket = request(("sec-websocket-protocol", f"orca, orca-session-{token.text}"))
    assert (await auth.identify(websocket)).token == token.id


@pytest.mark.parametrize(("sent", "allowed"), [("a", "a"), ("", "ab"), ("ac", "ab")])
def test_forwarded_projects_narrow_a_grant_but_never_widen_it(sent: str, allowed: str) -> None:
    grant = TokenGrant(token="t", name="t", role=ApiRole.VIEWER, projects=("a", "b"), user="dev")
    forwarded = ForwardedIdentity(actor="", origin="", role=ApiRole.ADMIN, projects=tuple(sent), token="t", revision=1)
    caller = verify_identity(forwarded, "n-2", grant)
    assert (caller.actor, caller.role, caller.projects) == ("sso:dev", ApiRole.VIEWER, tuple(allowed))


def test_token_determines_identity_on_loopback_too() -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.VIEWER, "shop")
    here = Peer(kind=PeerKind.TCP, address="127.0.0.1", port=5)
    caller = trust(control, loopback=True).identify(here, request(bearer(token)))
    assert (caller.actor, caller.origin, caller.role, caller.projects) == (
        "token:ci", "tcp:127.0.0.1:5", ApiRole.VIEWER, ("shop",),
    )  # fmt: skip
    assert not caller.has_role(ApiRole.DEPLOYER)


@pytest.mark.parametrize(
    "fields",
    [
        (),
        (("authorization", "Basic abc"),),
        (("authorization", "Bearer"),),
        (("authorization", "Bearer orca-api-zzzz-" + "a" * 52),),
        (("authorization", "Bearer orca-api-cixx-" + "a" * 52),),
    ],
)
def test_remote_access_requires_a_valid_token(fields: tuple[tuple[str, str], ...]) -> None:
    control = FakeControl()
    control.access.add("ci", ApiRole.ADMIN)
    with pytest.raises(UnauthorizedError):
        trust(control, loopback=True).identify(FAR, request(*fields))


def test_only_git_may_send_a_token_as_a_password() -> None:
    """Browsers repeat a password for whatever a page asks of them."""
    control = FakeControl()
    token = control.access.add("ci", ApiRole.DEPLOYER)
    for pair in (f"ci:{token.text}", f"{token.text}:", f"{token.text}:x-oauth-basic"):
        shown = ("authorization", f"Basic {base64.b64encode(pair.encode()).decode()}")
        push = Request("GET", "/v1/git/shop/info/refs", (shown,), "", NoBytes())
        assert trust(control).identify(FAR, push).actor == "token:ci"
        with pytest.raises(UnauthorizedError):
            trust(control).identify(FAR, request(shown))


def test_request_with_two_tokens_is_rejected() -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.ADMIN)
    with pytest.raises(UnauthorizedError):
        trust(control).identify(FAR, request(bearer(token), bearer(token)))


def test_unknown_token_and_wrong_secret_look_alike_but_expiry_is_reported() -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.ADMIN, expires_at_ms=5_000)
    state = control.access.state
    unknown = api_token_problem(state, TokenId("zzzz"), token.secret_hash, WallMs(1))
    assert unknown == api_token_problem(state, token.id, bytes(32), WallMs(1))
    assert api_token_problem(state, token.id, token.secret_hash, WallMs(4_999)) == ""
    control.access.at_ms = WallMs(7_000)
    with pytest.raises(UnauthorizedError, match="ci expired 2 s ago"):
        trust(control).identify(FAR, request(bearer(token)))


def test_loopback_is_trusted_only_if_configured_and_in_every_notation() -> None:
    control = FakeControl()
    for address in ("127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"):
        here = Peer(kind=PeerKind.TCP, address=address, port=5)
        assert trust(control, loopback=True).identify(here, request()).actor == "loopback"
        with pytest.raises(UnauthorizedError):
            trust(control).identify(here, request())
    for address in ("10.0.0.1", "::ffff:10.0.0.1", "fe80::1%eth0", "", "localhost"):
        assert not is_loopback(address)


def test_socket_is_for_the_owner_and_root() -> None:
    control = FakeControl()
    for uid, is_let_in in ((1000, True), (0, True), (1001, False), (-1, False)):
        peer = Peer(kind=PeerKind.UNIX, uid=uid)
        if is_let_in:
            caller = trust(control).identify(peer, request())
            assert (caller.actor, caller.role) == (f"unix:{uid}", ApiRole.ADMIN)
        else:
            with pytest.raises(ForbiddenError, match=f"denied for uid {uid}"):
                trust(control).identify(peer, request())


# Floods


def test_auth_failures_are_limited_per_address_and_expire() -> None:
    limiter = FailureLimiter(Instant(0.0))
    assert [limiter.fail("10.0.0.1", Instant(0.0)) for _ in range(BURST + 3)] == [True] * BURST + [False] * 3
    assert limiter.fail("10.0.0.2", Instant(0.0))
    assert limiter.fail("10.0.0.1", Instant(4.0))
    # One host of IPv6 has 2^64 addresses and counts as one.
    told = [limiter.fail(f"2001:db8::{number:x}", Instant(100.0)) for number in range(BURST + 1)]
    assert told == [True] * BURST + [False]
    assert limiter.fail("2001:db8:0:1::1", Instant(100.0))


def test_limiter_memory_is_bounded() -> None:
    limiter = FailureLimiter(Instant(0.0))
    answers = [limiter.fail(f"10.{n >> 16}.{n >> 8 & 255}.{n & 255}", Instant(n / 10_000)) for n in range(100_000)]
    assert len(limiter) == ADDRESSES_MAX
    assert sum(answers) < 500, "all together are limited too"


def test_valid_token_is_accepted_during_a_flood_from_the_same_address() -> None:
    control = FakeControl()
    token = control.access.add("ci", ApiRole.VIEWER)
    gate = trust(control)
    wrong = request(("authorization", "Bearer orca-api-cixx-" + "a" * 52))
    kinds = []
    for _ in range(1000):
        with pytest.raises((UnauthorizedError, RateLimitedError)) as caught:
            gate.identify(FAR, wrong)
        kinds.append(caught.type)
    assert kinds.count(UnauthorizedError) == BURST
    assert gate.identify(FAR, request(bearer(token))).actor == "token:ci"


# Rights that end


@contextlib.asynccontextmanager
async def connected(control: FakeControl) -> AsyncGenerator[trio.abc.Stream]:
    """A connection from elsewhere, in memory."""
    client, server = trio.testing.memory_stream_pair()
    api, _ = make_api(control, trusts_loopback=False)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(api.serve_connection, server, ClientAuth(api.trust, FAR))
        yield client
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("target", "mark"),
    [
        ("/v1/watch", b"event: error\ndata: "),
        ("/v1/events?follow=1", b"event: error\ndata: "),
        ("/v1/events?follow=1&everywhere=1", b"event: error\ndata: "),
        ("/v1/logs?service=default/web&follow=1", b'{"error":'),
    ],
)
@pytest.mark.parametrize("way", ["revoked", "expired"])
async def test_stream_ends_within_seconds_of_revocation(
    target: str, mark: bytes, way: str, autojump_clock: trio.testing.MockClock
) -> None:
    control = FakeControl()
    await control.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="test"))
    token = control.access.add("ci", ApiRole.VIEWER, expires_at_ms=10**12)
    async with connected(control) as client:
        head = f"GET {target} HTTP/1.1\r\nHost: far\r\nAuthorization: Bearer {token.text}\r\n\r\n"
        await client.send_all(head.encode())
        received = await client.receive_some()
        assert received.startswith(b"HTTP/1.1 200")
        await trio.sleep(100)
        ended_at = trio.current_time()
        if way == "revoked":
            del control.access.state.api_tokens[token.id]
        else:
            control.access.at_ms = WallMs(10**12)
        while b"\r\n0\r\n\r\n" not in received:
            received += await client.receive_some()
        assert trio.current_time() - ended_at <= RECHECK_S + 0.5
        body = received.partition(mark)[2]
        shown = (b'{"error":' + body if mark.startswith(b"{") else body).partition(b"\n")[0]
        assert msgspec.json.decode(shown, type=ErrorEnvelope).error.code == "unauthorized"
        await client.send_all(head.encode())
        assert (await client.receive_some()).startswith(b"HTTP/1.1 401")
    assert control.open_logs == 0
