"""The dashboard's files and sessions, through the API."""

import re

import pytest
import trio

from node.api.caller import Caller
from node.api.dashboard import assets
from node.api.dashboard.sessions import CODE_TTL_S, PER_ACTOR_MAX, SESSION_TTL_S, Sessions
from orca.errors import NotAvailableError
from orca.model.access.roles_and_ca_states import ApiRole
from tests.support.node.api.fake_node import FakeControl
from tests.support.node.api.raw import ask, serving


@pytest.fixture
async def control():
    return FakeControl()


@pytest.fixture
async def address(control):
    async with serving(control, trusts_loopback=False) as addresses:
        yield addresses.tcp[0]


async def call(address, method, target, secret, **headers):
    return await ask(address, method, target, None, authorization=f"Bearer {secret}", **headers)


async def sign_in(address, credential):
    answer = await call(address, "POST", "/v1/session", credential)
    assert answer.status == 201, answer
    assert "set-cookie" not in answer.headers
    return answer.json()["secret"]


async def test_login_code_opens_one_session_with_the_rights_of_its_creator(address, control):
    token = control.access.add("ci", ApiRole.VIEWER, "shop").text
    code = (await call(address, "POST", "/v1/login-codes", token)).json()["code"]
    assert (await call(address, "GET", "/v1/status", code)).status == 401

    secret = await sign_in(address, code)
    assert (await call(address, "POST", "/v1/session", code)).status == 401
    identity = (await call(address, "GET", "/v1/session", secret)).json()
    assert identity == {"actor": "token:ci", "role": "viewer", "projects": ["shop"], "secret": ""}
    assert (await call(address, "GET", "/v1/services?project=shop", secret)).status == 200
    assert (await call(address, "GET", "/v1/services?project=bank", secret)).status == 403
    assert (await call(address, "POST", "/v1/services/shop/web/stop", secret)).status == 403


async def test_revoking_a_token_ends_its_sessions_and_codes(address, control):
    token = control.access.add("ci", ApiRole.ADMIN)
    secret = await sign_in(address, token.text)
    code = (await call(address, "POST", "/v1/login-codes", token.text)).json()["code"]
    del control.access.state.api_tokens[token.id]
    assert (await call(address, "GET", "/v1/status", secret)).status == 401
    assert (await call(address, "POST", "/v1/session", code)).status == 401


async def test_session_cannot_extend_itself(address, control):
    secret = await sign_in(address, control.access.add("ci", ApiRole.ADMIN).text)
    for target in ("/v1/session", "/v1/login-codes"):
        assert (await call(address, "POST", target, secret)).status == 400


async def test_signing_out_ends_streams_and_never_falls_back_to_loopback_trust(control):
    async with serving(control, trusts_loopback=True) as addresses:
        address = addresses.tcp[0]
        secret = (await ask(address, "POST", "/v1/session")).json()["secret"]
        async with await trio.open_tcp_stream(*address) as stream:
            head = f"GET /v1/watch HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nauthorization: Bearer {secret}"
            await stream.send_all(head.encode() + b"\r\n\r\n")
            assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")
            assert (await call(address, "DELETE", "/v1/session", secret)).status == 200
            with trio.fail_after(60):
                assert b"session has ended" in b"".join([piece async for piece in stream])
        assert (await call(address, "GET", "/v1/status", secret)).status == 401
        offered = await ask(address, "GET", "/v1/status", None, sec_websocket_protocol=f"orca, {secret}")
        assert offered.status == 401


async def test_another_origin_cannot_write_and_cookies_are_not_credentials(address, control):
    secret = await sign_in(address, control.access.add("ci", ApiRole.ADMIN).text)
    assert (await call(address, "DELETE", "/v1/session", secret, origin="http://127.0.0.1:1")).status == 403
    assert (await ask(address, "GET", "/v1/status", None, cookie=f"orca.session={secret}")).status == 401


def test_codes_and_sessions_expire():
    now = [0.0]
    sessions, caller = Sessions(lambda: now[0]), Caller(actor="a", origin="", role=ApiRole.VIEWER)
    early, late, secret = sessions.create_code(caller), sessions.create_code(caller), sessions.open(caller)
    now[0] = CODE_TTL_S - 1
    assert sessions.redeem_code(early) == caller
    now[0] = CODE_TTL_S
    assert sessions.redeem_code(late) is None
    assert sessions.find(secret).actor == "a"
    now[0] = SESSION_TTL_S
    assert sessions.find(secret) is None


def test_many_sessions_evict_only_the_same_actors_oldest():
    sessions = Sessions(lambda: 0.0)
    other = sessions.open(Caller(actor="admin", origin="", role=ApiRole.ADMIN))
    own = [sessions.open(Caller(actor="a", origin="", role=ApiRole.VIEWER)) for _ in range(PER_ACTOR_MAX + 1)]
    assert [secret for secret in (other, *own) if sessions.find(secret) is None] == own[:1]


async def test_page_has_a_strict_policy_and_is_revalidated(address):
    page = await ask(address, "GET", "/ui")
    assert (page.status, page.headers["content-type"]) == (200, "text/html; charset=utf-8")
    policy = page.headers["content-security-policy"]
    assert "unsafe" not in policy
    assert {"default-src 'none'", "script-src 'self'", "frame-ancestors 'none'"} <= set(policy.split("; "))
    cached = await ask(address, "GET", "/ui/", None, if_none_match=page.headers["etag"])
    assert (cached.status, cached.body) == (304, b"")


@pytest.mark.parametrize("name", assets.LIBRARIES)
async def test_each_library_is_served_from_its_package(address, name):
    answer = await ask(address, "GET", f"/ui/lib/{name}")
    assert answer.status == 200
    assert len(answer.body) > 1000


@pytest.mark.parametrize("path", ["app/missing.js", "lib/missing.js", "%2E%2E/assets.py", "app/..%2F..%2Fassets.py"])
async def test_no_other_file_is_served(address, path):
    assert (await ask(address, "GET", f"/ui/{path}")).status == 404


@pytest.mark.parametrize("path", ["search.html?q=pool", "search/search_index.json", "css/fonts/lato-bold.woff2?cccb"])
async def test_manual_is_served_without_a_session(address, path):
    answer = await ask(address, "GET", f"/ui/manual/{path}")

    assert (answer.status, len(answer.body) > 1000) == (200, True)
    scripts = answer.headers["content-security-policy"].partition("script-src")[2].partition(";")[0]
    assert scripts.startswith(" 'self'")
    assert "unsafe" not in scripts
    assert (await ask(address, "GET", "/ui/manual/..%2Fmanual.py")).status == 404


def test_missing_library_is_named(monkeypatch):
    monkeypatch.setitem(assets.LIBRARIES, "vue.js", assets.Library("absent-dist", "absent.package", "vue.js"))
    with pytest.raises(NotAvailableError, match="absent-dist"):
        assets.file_response("lib", "vue.js", None)


def test_scripts_never_write_html_and_import_only_files_that_exist():
    scripts = list(assets.STATIC.glob("*/*.js"))
    assert scripts
    for script in scripts:
        text = script.read_text()
        assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|\btemplate:", text), script
        for imported in re.findall(r'from "([^"]+)";', text):
            path = (script.parent / imported).resolve()
            assert assets.file_response(path.parent.name, path.name, None).body, (script, imported)
