"""Single sign-on against a real provider, on a member and a worker."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest

import orca as orca_package
from orca.model.access.sso import CLI_PORT, CLI_REDIRECT_URI
from tests.support.http_client import fetch
from tests.support.local_cluster import Cluster
from tests.support.oidc.provider import ACCOUNTS, CLIENT_SECRET, log_in, running_provider
from tests.support.ports import free_port
from tests.support.waiting import PATIENCE_S, until

pytestmark = [pytest.mark.oidc, pytest.mark.steps]


class Site:
    """Every sign-in begins on the member and ends on the worker, which cannot decrypt the client secret."""

    def __init__(self, cluster, provider):
        self.member, self.worker = cluster.nodes
        self.provider = provider
        self.ca_file = self.member.file("provider.pem", provider.ca_pem)

    def begin(self, redirect_uri=CLI_REDIRECT_URI):
        return self.member.get(f"/v1/sso/authorization?{urlencode({'redirect_uri': redirect_uri})}")

    def authorize(self, account):
        begun = self.begin().json()
        returned = dict(parse_qsl(urlsplit(log_in(begun["url"], account)).query))
        kept = {"redirect_uri": CLI_REDIRECT_URI, "secret": begun["secret"]}
        return kept | {"state": returned["state"], "code": returned["code"]}

    def finish(self, fields):
        return self.worker.post("/v1/sso/session", fields)

    def sign_in(self, account):
        reply = self.finish(self.authorize(account))
        assert reply.status == 201, reply.text
        return reply.json()["token"]

    def wait_ended(self, token):
        until(lambda: identity(self.member, token).status == 401, "the member rejects the session")

    def audit(self):
        records = self.member.get("/v1/audit?consistency=linearizable").json()["records"]
        return {(record["actor"], record["action"], record["result"]) for record in records}

    def sessions(self):
        tokens = self.member.get("/v1/api-tokens?consistency=linearizable").json()["tokens"]
        return [token for token in tokens if token["user"]]


def identity(node, token):
    return node.get("/v1/session", headers={"authorization": f"Bearer {token}"})


def assert_error(reply, status, part):
    assert (reply.status, part in reply.text) == (status, True), reply.text


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("nodes"), 2)
    member, worker = cluster.nodes
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.kill_all)
        member.start()
        worker.peers = (member.address,)
        worker.token = member.make_token(role="worker")
        worker.start()
        yield Site(cluster, stack.enter_context(running_provider([f"http://127.0.0.1:{member.api}"])))


def test_provider_is_stored_only_if_it_can_be_trusted(site):
    untrusted = site.member.cli("sso", "set", site.provider.issuer, "--client-id=orca", "--public-client")
    assert (untrusted.code, "--provider-ca" in untrusted.err) == (5, True), untrusted

    arguments = site.provider.set_arguments(site.ca_file)
    assert site.member.cli(*arguments).code == 2, "a forgotten secret does not make the client public"
    for metadata, part in (({"issuer": "https://id.test"}, "issuer"), ({"authorization_endpoint": "data:,"}, "HTTPS")):
        with site.provider.changed(metadata=metadata):
            assert part in site.member.cli(*arguments, stdin=b"secret").err
    assert site.begin().status == 404


def test_wrong_client_secret_is_explained(site):
    site.worker.cli(*site.provider.set_arguments(site.ca_file), stdin=b"mistyped\r\n").good()
    site.worker.get("/v1/sso?consistency=linearizable")
    assert_error(site.finish(site.authorize("admin")), 401, "invalid_client")


def test_client_secret_is_never_shown(site):
    site.provider.configure(site.worker.cli, site.ca_file)
    shown = site.member.cli("sso").good().out + site.member.get("/v1/sso").text
    assert CLI_REDIRECT_URI in shown
    assert CLIENT_SECRET not in shown + site.member.log + site.worker.log
    assert site.member.get("/v1/secrets").json()["secrets"] == []


def test_session_works_on_every_node_and_the_audit_log_names_the_user(site):
    token = site.sign_in("deployer")
    for node in (site.worker, site.member):
        assert identity(node, token).json().items() >= {"actor": "sso:deployer@example.com", "role": "deployer"}.items()

    site.worker.cli("--token", token, "secrets", "set", "shop/key", stdin=b"value").good()  # forwarded to the member
    assert site.worker.cli("--token", token, "sso", "off").code == 7
    results = {"sign_in": "ok", "put_secrets": "ok", "remove_sso": "forbidden"}
    expected = {("sso:deployer@example.com", *result) for result in results.items()}
    until(lambda: expected <= site.audit(), "the audit log has all three")


def test_user_without_a_rule_or_a_verified_address_is_denied(site):
    assert_error(site.finish(site.authorize("stranger")), 403, "strangers")
    until(lambda: ("sso:stranger@example.com", "sign_in", "forbidden") in site.audit(), "the denial is audited")

    site.member.cli("sso", "allow", "email:Stranger@example.com", "--role=viewer", "--project=shop").good()
    with site.provider.changed(accounts={"stranger": ACCOUNTS["stranger"] | {"email_verified": False}}):
        assert_error(site.finish(site.authorize("stranger")), 403, "no verified address")
    assert identity(site.member, site.sign_in("stranger")).json()["projects"] == ["shop"]


@pytest.mark.parametrize(
    ("fault", "part"),
    [
        ({"claims": {"aud": "another-app"}}, "'aud'"),
        ({"claims": {"aud": ["orca", "another-app"], "azp": "another-app"}}, "'azp'"),
        ({"claims": {"iss": "https://id.test"}}, "'iss'"),
        ({"claims": {"nonce": "of-another-sign-in"}}, "'nonce'"),
        ({"claims": {"exp": int(time.time()) - 120}}, "expired"),
        ({"claims": {"exp": None}}, "'exp'"),
        ({"claims": {"sub": "viewer"}}, "another user"),
        ({"signature": "none"}, "algorithm"),
        ({"signature": "hmac"}, "algorithm"),
        ({"signature": "unpublished"}, "bad_signature"),
    ],
)
def test_invalid_id_token_opens_no_session(site, fault, part):
    before = site.sessions()
    with site.provider.changed(**fault):
        assert_error(site.finish(site.authorize("admin")), 401, part)
    assert site.sessions() == before


def test_groups_in_the_id_token_need_no_user_info(site):
    metadata = {"userinfo_endpoint": None, "token_endpoint_auth_methods_supported": ["client_secret_post"]}
    with site.provider.changed(claims=ACCOUNTS["admin"], metadata=metadata):
        assert identity(site.member, site.sign_in("admin")).json()["role"] == "admin"


def test_code_works_once_and_only_for_the_client_that_began(site):
    own = site.authorize("viewer")
    other = site.authorize("admin")
    assert_error(site.finish(other | {"secret": own["secret"]}), 401, "another sign-in")
    assert_error(site.finish(own | {"code": other["code"]}), 401, "rejected the code")

    assert site.finish(own).status == 201
    assert_error(site.member.post("/v1/sso/session", own), 401, "rejected the code")
    assert site.begin("https://elsewhere.test/ui/sso").status == 400


def test_other_access_works_while_the_provider_is_down_and_its_new_key_is_accepted(site):
    session = site.sign_in("admin")
    old_keys = site.provider.key_ids()

    site.provider.process.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor() as pool:
        hanging = pool.submit(site.begin)
        token = site.member.cli("token", "create", "--api", "ci", "--json").good().json()["token"]
        assert [identity(site.member, credential).status for credential in (session, token)] == [200, 200]
        assert_error(hanging.result(), 503, "within")

    site.provider.stop()
    assert_error(site.begin(), 503, "refused")

    site.provider.start()
    assert site.provider.key_ids() != old_keys
    assert identity(site.member, site.sign_in("admin")).status == 200


def test_revocation_reaches_the_other_node(site):
    first = site.sign_in("admin")
    second = site.sign_in("admin")
    assert first.split("-")[2] in site.member.cli("token", "ls").good().out
    site.member.cli("token", "revoke", first.split("-")[2]).good()
    until(lambda: identity(site.worker, first).status == 401, "the worker rejects the session")

    site.member.cli("--token", second, "token", "create", "--api", "left-behind").good()
    assert "left-behind" in site.worker.cli("sso", "revoke", "admin@example.com").good().err
    site.wait_ended(second)


def is_webhook_active(site):
    site.member.get("/v1/sso?consistency=linearizable")
    (hook,) = site.member.get("/v1/webhooks").json()["webhooks"]
    return not hook.get("is_disabled")


def test_revocation_covers_what_was_made_under_an_earlier_address(site):
    orca = site.member.cli
    module = Path(orca_package.__file__).parent / "examples/hello/hello.wat"
    service = f'name = "web"\nruntime = "wasm"\nmodule = "{module}"\nport = 80\nroutes = [{{ domain = "shop.test" }}]'
    orca("deploy", site.member.file("service.toml", f"[[service]]\n{service}\n"), "--detach").good()

    session = site.sign_in("admin")
    orca("--token", session, "webhook", "create", "https://git.test/shop", "--domain=shop.test").good()
    join_token = orca("--token", session, "token", "create", "--json").good().json()["id"]
    with site.provider.changed(accounts={"admin": ACCOUNTS["admin"] | {"email": "renamed@example.com"}}):
        site.sign_in("admin")
    assert orca("--token", session, "whoami", "--json").good().json()["actor"] == "sso:renamed@example.com"

    warnings = orca("sso", "revoke", "renamed@example.com").good().err
    site.wait_ended(session)
    assert not is_webhook_active(site)
    assert f"API token left-behind, join token {join_token}" in warnings

    hinted_command = warnings.split("`")[-2].split()[1:]
    ended = site.worker.cli(*hinted_command, "--json").good().json()["ended"]
    assert [credential["name"] for credential in ended] == ["left-behind", join_token]
    assert join_token not in orca("token", "ls").good().out


def decline_in_terminal(node, *arguments):
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"n\n")
        command = [sys.executable, "-m", "orca", *arguments]
        done = subprocess.run(
            command, env=node.environ(), stdin=terminal, stderr=terminal, timeout=PATIENCE_S, check=False
        )
        return done.returncode, os.read(keyboard, 4096).decode()
    finally:
        os.close(keyboard)
        os.close(terminal)


def test_changing_one_setting_keeps_the_rest_and_asks_before_it_ends_access(site):
    session = site.sign_in("deployer")
    site.worker.cli("--token", session, "webhook", "enable", "shop").good()
    settings = site.member.get("/v1/sso").json()["settings"]

    renewed = site.member.cli("sso", "set", "--new-secret", "--ttl=1h", "--json", stdin=CLIENT_SECRET.encode())
    assert renewed.good().json()["settings"] == settings | {"session_ttl_s": 3600}
    assert decline_in_terminal(site.worker, "sso", "set", "--reset=ttl")[0] == 0, "a harmless change asks nothing"

    code, shown = decline_in_terminal(site.worker, "sso", "set", "--groups-claim=roles")
    assert (code, "deployer@example.com" in shown, "webhook shop" in shown) == (2, True, True), shown

    assert site.member.get("/v1/sso").json()["settings"] == settings
    assert (identity(site.member, session).status, is_webhook_active(site)) == (200, True)
    site.sign_in("deployer")


def test_denied_sign_in_ends_the_earlier_sessions(site):
    token = site.sign_in("viewer")
    with site.provider.changed(accounts={"viewer": ACCOUNTS["viewer"] | {"groups": []}}):
        assert site.finish(site.authorize("viewer")).status == 403
    site.wait_ended(token)


def test_group_may_be_a_path(site):
    site.member.cli("sso", "allow", "group:/teams/Ops & Co", "--role=viewer").good()
    with site.provider.changed(accounts={"viewer": {"groups": ["/teams/Ops & Co"]}}):
        token = site.sign_in("viewer")
    site.member.cli("sso", "rm", "group:/teams/Ops & Co").good()
    site.wait_ended(token)


def run_login(site, account, *options, pastes):
    command = [sys.executable, "-m", "orca", "login", "--context=prod", "--no-open", *options]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=site.member.environ(), text=True, **pipes) as process:
        try:
            address = log_in(process.stdout.readline().strip(), account)
            if not pastes:
                assert fetch(CLI_PORT, "GET", "/sso?state=other&code=other").status == 400
                assert fetch(CLI_PORT, "GET", f"/sso?{urlsplit(address).query}").status == 200
            output = process.communicate(f"a mistake\n {address}\r\n" if pastes else "", timeout=PATIENCE_S)
        finally:
            process.kill()
    return process.returncode, "".join(output)


def test_login_and_logout(site, tmp_path, monkeypatch):
    def saved_token():
        return json.loads((tmp_path / "orca/contexts.json").read_text())["contexts"]["prod"].get("token")

    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    orca = site.member.cli
    assert "orca registry login" in orca("login", "registry.test").err
    assert "orca context add" in orca("login").err
    dead_node = f"127.0.0.1:{free_port()}"
    orca("context", "add", "prod", dead_node, f"127.0.0.1:{site.member.api}", "--token=permanent").good()
    assert (orca("login", "--context=prod").code, orca("logout", "--context=prod").code) == (4, 3)

    code, output = run_login(site, "nobody", "--force", pastes=True)
    assert (code, "no such account" in output, saved_token()) == (7, True, "permanent"), output

    code, output = run_login(site, "viewer", "--force", pastes=False)
    first = saved_token()
    assert (code, "sso:viewer@example.com" in output, first in output) == (0, True, False), output
    assert (orca("ls", "--context=prod").code, orca("audit", "--context=prod").code) == (0, 7)

    with socket.create_server(("127.0.0.1", CLI_PORT)):
        code, output = run_login(site, "admin", pastes=True)
    assert (code, "is in use" in output) == (0, True), output
    orca("audit", "--context=prod").good()
    site.wait_ended(first)

    second = saved_token()
    orca("logout", "--context=prod").good()
    assert saved_token() is None
    site.wait_ended(second)


def test_session_expires_and_turning_off_ends_the_rest(site):
    lasting = site.sign_in("admin")
    site.member.cli(*site.provider.set_arguments(site.ca_file, "public"), "--public-client", "--ttl=1s").good()
    site.worker.get("/v1/sso?consistency=linearizable")
    brief = site.sign_in("admin")
    site.wait_ended(brief)
    assert "orca login" in site.member.cli("--token", brief, "ls").err

    assert "your own session" in site.member.cli("--token", lasting, "sso", "off").good().err
    assert (site.sessions(), site.begin().status) == ([], 404)
