"""Outgoing TLS connections trust the host's authorities and no others, whichever library makes them."""

import contextlib
import socketserver
import ssl
import subprocess
import sys
import threading
from functools import partial

import pytest
import trio
from cryptography.hazmat.primitives.asymmetric import ec

from node.alerts.notifications.sender import send_message
from node.alerts.notifications.templates import Message
from node.cluster.pki.cluster_ca import encode_key
from node.ingress.acme.driver import renewal_time
from node.ingress.acme.messages import Account, QueryRenewal
from node.ingress.managed_dns.zone_session import zone_session
from node.services.git.git_runner import Git
from node.services.git.lfs_client import download_files
from node.services.git.remote_access import RemoteAccess
from node.services.git.remote_checkout import RemoteCheckout
from node.workloads.images.registry_manifest_client import check_login
from orca.bundle.interpreter import add_interpreter
from orca.errors import OrcaError
from orca.git.git_checkout import LfsObject
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.ingress.public_address import DnsAccount, DnsProvider
from tests.support.certificates import TestAuthority

pytestmark = pytest.mark.long


class Handler(socketserver.BaseRequestHandler):
    """Counts the clients that send something over TLS, and rejects their requests."""

    def handle(self):
        with contextlib.suppress(OSError), self.server.tls.wrap_socket(self.request, server_side=True) as client:
            client.sendall(self.server.greeting)
            if client.recv(65536):
                self.server.requests += 1
                client.sendall(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")


@pytest.fixture
def authority():
    return TestAuthority("office", is_homemade=True)


@pytest.fixture
def server(authority, tmp_path):
    (tmp_path / "server.pem").write_bytes(authority.chain("127.0.0.1", "registry.test"))
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as made:
        made.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        made.tls.load_cert_chain(tmp_path / "server.pem")
        made.greeting = b""
        made.requests = 0
        made.place = f"127.0.0.1:{made.server_address[1]}"
        threading.Thread(target=made.serve_forever, args=(0.01,)).start()
        yield made
        made.shutdown()


@pytest.fixture
def trust(authority, tmp_path, monkeypatch):
    """Return a function that makes the host trust the authority through a file, a directory or not at all."""
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "AWS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    file, directory = tmp_path / "bundle.pem", tmp_path / "authorities"
    monkeypatch.setenv("SSL_CERT_FILE", str(file))
    monkeypatch.setenv("SSL_CERT_DIR", str(directory))

    def install(way):
        directory.mkdir()
        file.write_bytes(authority.pem if way == "file" else TestAuthority("stranger", is_homemade=True).pem)
        if way == "directory":
            (directory / "office.pem").write_bytes(authority.pem)
            subprocess.run(["openssl", "rehash", directory], check=True)

    return install


async def notify(address):
    await send_message(address, Message(title="title", body="body", kind="info", identity="x"))


async def webhook(server, **_):
    await notify(f"jsons://{server.place}/")


async def mail(server, **_):
    server.greeting = b"220 ready\r\n"
    await notify(f"mailtos://{server.place}?mode=ssl&smtp=127.0.0.1&from=a@example.com&to=b@example.com")


async def dns(provider, server, **_):
    async with zone_session() as session:
        account = DnsAccount(provider=provider, secret="secret", key_id="key", server=f"https://{server.place}")
        await session.read("example.com", account)


async def acme(server, **_):
    account = Account(directory=f"https://{server.place}/dir", key=encode_key(ec.generate_private_key(ec.SECP256R1())))
    await renewal_time(QueryRenewal(account=account, certificate=b""))


async def git(server, tmp_path, **_):
    access = RemoteAccess(f"https://{server.place}/site.git", "", lambda *_: "")
    await RemoteCheckout(Git(tmp_path, 1), access).head("main")


async def lfs(server, tmp_path, **_):
    url = f"https://{server.place}/site.git"
    access = RemoteAccess(url, "", lambda *_: "")
    pointers = {tmp_path / "logo": LfsObject(oid="a" * 64, size=1)}
    await trio.to_thread.run_sync(download_files, access, f"{url}/info/lfs", pointers)


async def registry(server, **_):
    await check_login(server.place, RegistryCredentials(), None)


async def otlp(server, **_):
    from node.monitoring.otlp.sdk_adapter import Collector

    collector = Collector(f"https://{server.place}", {}, "node", "n-1", timeout_s=1)
    await trio.to_thread.run_sync(collector.send_spans, [])


async def python_download(server, monkeypatch, **_):
    monkeypatch.setenv("CONDA_CHANNEL_ALIAS", f"https://{server.place}")
    await trio.to_thread.run_sync(add_interpreter, "linux-64", {"python.conda": ()}, None)


CLIENTS = {
    **{client.__name__: client for client in (webhook, mail, acme, git, lfs, registry, otlp, python_download)},
    "lexicon": partial(dns, DnsProvider.CLOUDFLARE),
    "botocore": partial(dns, DnsProvider.ROUTE53),
}


@pytest.mark.parametrize("way", ["file", "directory", "untrusted"])
@pytest.mark.parametrize("client", CLIENTS)
async def test_request_is_sent_only_if_the_host_trusts_the_server(client, way, server, trust, tmp_path, monkeypatch):
    trust(way)
    with contextlib.suppress(OrcaError):
        await CLIENTS[client](server=server, tmp_path=tmp_path, monkeypatch=monkeypatch)
    assert bool(server.requests) == (way != "untrusted")


@pytest.mark.parametrize("is_trusted", [True, False])
@pytest.mark.parametrize(
    "connect",
    [
        "import urllib.request; urllib.request.urlopen(url, context=host_trust.client_context())",
        "host_trust.configure_libraries(); import urllib.request; urllib.request.urlopen(url)",
        "host_trust.configure_libraries(); import requests; requests.get(url)",
        "from orca.host.requests_session import requests_session; requests_session().get(url)",
    ],
)
def test_hosts_list_counts_although_pythons_openssl_has_its_own(connect, is_trusted, server, trust, tmp_path):
    trust("file" if is_trusted else "untrusted")
    program = f"""
import os
from orca.host import host_certificates, host_trust
host_certificates.BUNDLES = (os.environ.pop("SSL_CERT_FILE"),)
host_certificates.DIRECTORY = os.environ.pop("SSL_CERT_DIR")
url = "https://{server.place}/"
{connect}
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)

    assert bool(server.requests) == is_trusted, done.stderr
    assert ("CERTIFICATE_VERIFY_FAILED" in done.stderr) != is_trusted


@pytest.mark.parametrize(
    "connect",
    [
        "host_trust.configure_libraries(); import requests; requests.get(url)",
        "from orca.host.requests_session import requests_session; requests_session().get(url)",
    ],
)
def test_certifis_list_does_not_count_beside_that_of_the_host(connect, authority, server, trust, tmp_path):
    trust("untrusted")
    (tmp_path / "certifi.pem").write_bytes(authority.pem)
    program = f"""
import certifi
from orca.host import host_trust
certifi.where = lambda: "{tmp_path / "certifi.pem"}"
url = "https://{server.place}/"
{connect}
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)

    assert (server.requests, "CERTIFICATE_VERIFY_FAILED" in done.stderr) == (0, True), done.stderr


async def test_registry_is_reached_through_the_daemons_proxy(server, trust, monkeypatch, nursery):
    heads = []

    async def copy(source, target):
        with contextlib.suppress(trio.BrokenResourceError):
            async for piece in source:
                await target.send_all(piece)

    async def tunnel(client):
        heads.append(await client.receive_some())
        async with await trio.open_tcp_stream(*server.server_address) as upstream, trio.open_nursery() as tasks:
            await client.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
            tasks.start_soon(copy, client, upstream)
            tasks.start_soon(copy, upstream, client)

    (listener,) = await nursery.start(partial(trio.serve_tcp, tunnel, 0, host="127.0.0.1"))
    trust("file")
    monkeypatch.setenv("https_proxy", f"http://u:p@127.0.0.1:{listener.socket.getsockname()[1]}")
    monkeypatch.setenv("no_proxy", "10.0.0.0/8")

    with pytest.raises(OrcaError, match="status 400"):
        await check_login("registry.test", RegistryCredentials(), None)

    (head,) = heads
    assert head.startswith(b"CONNECT registry.test:443 HTTP/1.1\r\n")
    assert b"proxy-authorization: Basic dTpw\r\n" in head
