"""A member of a team follows sso.md on the laptop of the tutorial's scenario, with Chromium and a real provider."""

import base64
import contextlib
import hashlib
import re
import shutil
import ssl
import subprocess

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.support.browser import running_browser
from tests.support.hosts.host import WAIT_S
from tests.support.hosts.network import entered
from tests.support.knot import ZONE
from tests.support.oidc.provider import CLIENT_SECRET, installation, log_in, running_provider, sign_in_browser
from tests.system.dashboard.page import Page
from tests.unit.docs.pages import DOCS, blocks, section

DASHBOARD_DOMAIN = f"orca.{ZONE}"
ROOTS = "/etc/site-roots.pem"
OWN_ACCOUNT = ("env", "XDG_CONFIG_HOME=/tmp/teammate", f"SSL_CERT_FILE={ROOTS}")
"""The teammate has no SSH context, and a system that trusts the public CA."""
WITH_RESOLVER = """\
#!/bin/sh
exec unshare --mount sh -c 'mount --bind "$0" /etc/resolv.conf && exec "$@"' {resolver} {chromium} "$@"
"""


def manual(heading):
    """Return the commands in a section of sso.md, with the test's domain and group."""
    text = (DOCS / "sso.md").read_text().replace("orca.example.com", DASHBOARD_DOMAIN)
    (commands,) = blocks(section(text.replace("group:ops", "group:admins"), heading), "sh")
    return commands


class Teammate(contextlib.ExitStack):
    """The provider and the browser run in the client's network namespace, and so does each call to them."""

    def __init__(self, cluster, laptop):
        super().__init__()
        self._client = cluster.client
        self._laptop = laptop
        self._page = None

    def _network(self):
        return entered(f"/run/netns/{self._client.name}")

    def close(self):
        with self._network():
            super().close()

    def start_provider(self):
        """Start the provider, and return the manual's commands that select it."""
        installation()  # the namespace does not reach npm
        with self._network():
            provider = self.enter_context(running_provider([f"https://{DASHBOARD_DOMAIN}"], self._client.address))

        self._laptop.path("/etc/provider.pem").write_text(provider.ca_pem)
        arguments = f"{provider.issuer} --provider-ca /etc/provider.pem <<<'{CLIENT_SECRET}'"
        return manual("Connect the provider").replace("https://id.example.com", arguments)

    def certified_key(self, host):
        """Return the hash of the key with which `host` serves the domain, or None until it is certified."""
        tls = ssl.create_default_context(cafile=self._laptop.path(ROOTS))
        with self._client.tcp_socket() as plain, contextlib.suppress(ssl.SSLError):
            plain.settimeout(WAIT_S)
            plain.connect((host.address, 443))
            with tls.wrap_socket(plain, server_hostname=DASHBOARD_DOMAIN) as secured:
                certificate = x509.load_der_x509_certificate(secured.getpeercert(binary_form=True))
            key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
            return base64.b64encode(hashlib.sha256(key).digest()).decode()
        return None

    @contextlib.contextmanager
    def reaching_only(self, host):
        """Make the browser choose `host` among the domain's addresses. It then keeps that connection."""
        rule = f"OUTPUT ! -d {host.address} -p tcp --dport 443 -j REJECT --reject-with tcp-reset".split()
        self._client.run("iptables", "-A", *rule)
        yield
        self._client.run("iptables", "-D", *rule)

    def open_dashboard(self, knot, key):
        """Type the domain into a browser that asks the zone's name server, and that accepts only `key`."""
        resolver = self._laptop.directory / "browser-resolv.conf"
        resolver.write_text(f"nameserver {self._client.address}\n")
        self._client.run(*f"iptables -t nat -A OUTPUT -p udp --dport 53 -j DNAT --to {knot.server}".split())

        program = self._laptop.directory / "chromium"
        program.write_text(WITH_RESOLVER.format(resolver=resolver, chromium=shutil.which("chromium")))
        program.chmod(0o755)
        arguments = (
            f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE {DASHBOARD_DOMAIN}",
            f"--ignore-certificate-errors-spki-list={key}",
        )

        with self._network():
            self._page = Page(self.enter_context(running_browser(*arguments, program=str(program))))
            self._page.load(f"http://{DASHBOARD_DOMAIN}")
            assert self._page.driver.current_url.startswith(f"https://{DASHBOARD_DOMAIN}/ui")

    @contextlib.contextmanager
    def browser(self):
        with self._network():
            yield self._page

    def node_of_browser(self):
        with self.browser() as page:
            return re.search(r"Connected to (\w+)", page.see("body", "Connected to n"))[1]

    def sign_in_browser(self):
        with self.browser() as page:
            sign_in_browser(page, "admin")
            page.see(".account", "admin@example.com")

    def orca(self, *words):
        return self._laptop.run(*OWN_ACCOUNT, "orca", *words)

    def sign_in_cli(self, script):
        """Run commands that include `orca login`, paste the result of the sign-in, and return their output."""
        command = self._laptop.inside(*OWN_ACCOUNT, "timeout", str(WAIT_S), "sh", "-ec", script)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            link = process.stdout.readline().strip()
            assert re.match("https?://", link), link
            with self._network():
                result = log_in(link, "admin")
            shown, _ = process.communicate(f"{result}\n")

        assert process.returncode == 0, shown
        return shown
