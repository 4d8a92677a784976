"""Run django-oauth-toolkit, a second provider that shares no code with the first. `provider.log_in` works with it."""

import contextlib
import os
import subprocess
import sys

from orca.model.access.sso import CLI_REDIRECT_URI
from tests.support.build_cache import cached, run
from tests.support.http_client import fetch
from tests.support.oidc.provider import CLIENT_SECRET
from tests.support.paths import ROOT
from tests.support.ports import free_port
from tests.support.waiting import until

PACKAGES = (
    "django-oauth-toolkit==3.4.2",
    "django==5.2.20",
    "asgiref==3.14.0",
    "jwcrypto==1.6.4",
    "oauthlib==4.0.1",
    "sqlparse==0.6.1",
)
"""All are pure Python. `cryptography` and `requests` come from the environment of the tests."""


def _install(directory):
    run(sys.executable, "-m", "pip", "install", "--no-deps", "--target", directory, *PACKAGES, cwd=directory)


@contextlib.contextmanager
def running_django_provider():
    """Yield the issuer of a provider with the client `orca`, and the accounts `admin` and `stranger`."""
    environment = os.environ | {"PYTHONPATH": str(cached("django-oauth-toolkit", PACKAGES, _install))}
    port = free_port()
    command = [sys.executable, "-m", "tests.support.oidc.django_server", str(port), CLIENT_SECRET, CLI_REDIRECT_URI]

    def responds():
        assert process.poll() is None, "the provider has exited"
        try:
            return fetch(port, "GET", "/o/.well-known/jwks.json").status
        except OSError:
            return None

    with subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL) as process:
        try:
            until(responds, "the provider responds")
            yield f"http://127.0.0.1:{port}/o"
        finally:
            process.kill()
