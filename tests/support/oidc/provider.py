"""Run npm's `oidc-provider`. Nodes reach it over TLS with a private CA, and browsers over HTTP on 127.0.0.1."""

import contextlib
import copy
import json
import shutil
import subprocess
import tempfile
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

import requests

from orca.model.access.sso import CLI_REDIRECT_URI
from tests.support.build_cache import npm_installation
from tests.support.certificates import TestAuthority
from tests.support.http_client import fetch
from tests.support.ports import free_port
from tests.support.waiting import until

PACKAGES = ("oidc-provider@9.17.0", "jose@6.3.3", "koa@3.3.1")
AUTHORIZATION_PATH = f"/v1/sso/authorization?{urlencode({'redirect_uri': CLI_REDIRECT_URI})}"
CLIENT_SECRET = "a secret+with%odd:characters"
ROLES = ("admin", "deployer", "viewer")
ACCOUNTS = {
    name: {"email": f"{name}@example.com", "email_verified": True, "groups": [f"{name}s"]}
    for name in (*ROLES, "stranger")
}
"""The provider gives these claims only in its user info. No rule admits `stranger`."""


def why_no_provider():
    return "" if shutil.which("npm") and shutil.which("node") else "needs npm"


def installation():
    """Install the provider if necessary. Call this before you enter a network namespace, which has no registry."""
    return npm_installation("oidc-provider", PACKAGES)


class Provider:
    def __init__(self, directory, dashboard_urls, host):
        self.dashboard_urls = dashboard_urls
        self.issuer = f"https://{host}:{free_port()}"
        self.process = None
        self._directory = directory

        authority = TestAuthority()
        self.ca_pem = authority.pem.decode()
        redirect_uris = [CLI_REDIRECT_URI, *(f"{url}/ui/sso" for url in dashboard_urls)]
        self._settings = {
            "issuer": self.issuer,
            "browser_port": free_port(),
            "tls": authority.chain(host).decode(),
            "accounts": ACCOUNTS,
            "fault": {},
            "clients": [
                {"client_id": "orca", "client_secret": CLIENT_SECRET, "redirect_uris": redirect_uris},
                {
                    "client_id": "eddsa",
                    "client_secret": CLIENT_SECRET,
                    "redirect_uris": redirect_uris,
                    "id_token_signed_response_alg": "EdDSA",
                },
                {"client_id": "public", "token_endpoint_auth_method": "none", "redirect_uris": redirect_uris},
            ],
        }

    def start(self):
        """Start with a new signing key."""
        command = ["node", Path(__file__).with_name("server.mjs"), installation(), self._save(self._settings)]
        with (self._directory / "log").open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until(self.key_ids, "the provider responds")

    def stop(self):
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def key_ids(self):
        assert self.process.poll() is None, (self._directory / "log").read_text()
        try:
            return [key["kid"] for key in fetch(self._settings["browser_port"], "GET", "/jwks").json()["keys"]]
        except OSError:
            return []

    @contextlib.contextmanager
    def changed(self, accounts=(), **fault):
        """Replace some accounts, the `claims` or `signature` of ID tokens, or fields of the discovery `metadata`."""
        settings = copy.deepcopy(self._settings) | {"fault": fault}
        settings["accounts"].update(accounts)
        self._save(settings)
        try:
            yield
        finally:
            self._save(self._settings)

    def _save(self, settings):
        path = self._directory / "settings.json"
        path.write_text(json.dumps(settings))
        return path

    def set_arguments(self, ca_file, client_id="orca"):
        """Return the arguments of `orca` that select this provider. `ca_file` must contain `ca_pem`."""
        options = [f"--client-id={client_id}", f"--provider-ca={ca_file}", "--scope=groups"]
        return ["sso", "set", self.issuer, *options, *(f"--dashboard-url={url}" for url in self.dashboard_urls)]

    def configure(self, orca, ca_file):
        """Let the accounts `admin`, `deployer` and `viewer` sign in. `orca` runs a command, as `Node.cli` does."""
        orca(*self.set_arguments(ca_file), stdin=CLIENT_SECRET.encode()).good()
        for role in ROLES:
            orca("sso", "allow", f"group:{role}s", "--role", role).good()


@contextlib.contextmanager
def running_provider(dashboard_urls, host="127.0.0.1"):
    """Run a provider. `host` is an address of this machine that the nodes can reach."""
    with tempfile.TemporaryDirectory(prefix="orca-oidc-") as directory:
        provider = Provider(Path(directory), dashboard_urls, host)
        try:
            provider.start()
            yield provider
        finally:
            provider.stop()


def log_in(url, account):
    """Log in at the provider without a browser, and return the address to which it redirects at last."""
    provider_root = urljoin(url, "/")
    with requests.Session() as http:
        http.trust_env = False
        while url.startswith(provider_root):
            query = {"account": account} if "/interaction/" in url else {}
            response = http.get(url, params=query, allow_redirects=False, timeout=30)
            assert response.is_redirect, response.text
            url = urljoin(url, response.headers["location"])
    return url


def session_request(begun, account):
    """Log in with a node's response to `AUTHORIZATION_PATH`, and return the body that asks for a session."""
    returned = dict(parse_qsl(urlsplit(log_in(begun["url"], account)).query))
    assert "code" in returned, returned
    kept = {"redirect_uri": CLI_REDIRECT_URI, "secret": begun["secret"]}
    return kept | {"state": returned["state"], "code": returned["code"]}


def sign_in_browser(page, account):
    """Go from the dashboard's login page through the provider's. The caller checks the result."""
    page.click("Continue with single sign-on")
    page.type("input[name=account]", account)
    page.click("Log in")
