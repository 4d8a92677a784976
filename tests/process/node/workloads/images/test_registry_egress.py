"""A guarded registry cannot send the node to another address, and the address that was checked is the one used."""

import json
import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace

import pytest

from consensus.state.cluster import ClusterState
from node.core.network.egress import Egress
from node.core.network.egress_connector import connect
from node.workloads.images.registry_manifest_client import fetch_pin, is_denial
from node.workloads.images.registry_preflight import check_plain_names, pull_problem
from node.workloads.images.tag_resolution import ImageLookup
from orca.config import NetworkSection, NodeConfig
from orca.errors import ForbiddenError, ImageNotFoundError
from orca.model.images.pins import ImagePin, with_pin
from orca.model.images.references import parse_reference
from orca.model.spec.service import ImageOrigin
from tests.support.consensus.desired_state import Cluster, make_spec


class Registry(BaseHTTPRequestHandler):
    """Points to the server's `internal` URL in the way that the repository's name says."""

    def handle(self):
        if self.rfile.peek(1).startswith(b"\x16"):  # a TLS handshake
            self.wfile.write(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def do_GET(self):
        internal = self.server.internal
        self.send_response_only({"realm": 401, "redirect": 307, "layer": 200}[self.path.split("/")[2]])
        self.send_header("www-authenticate", f'Bearer realm="{internal}"')
        self.send_header("location", internal)
        self.end_headers()
        self.wfile.write(json.dumps({"layers": [{"urls": [internal]}]}).encode() * (self.command == "GET"))

    do_HEAD = do_GET  # noqa: N815 - the name that the base class looks for


@pytest.fixture
def internal():
    """A port that nothing may connect to."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()


@pytest.fixture
def registry(internal):
    with ThreadingHTTPServer(("127.0.0.1", 0), Registry) as server:
        server.internal = f"http://localhost:{internal}/"
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture
def egress(registry):
    return Egress(NodeConfig(network=NetworkSection(egress_allow=(registry,))), ClusterState)


@pytest.mark.parametrize("way", ["realm", "redirect", "layer"])
async def test_lookup_does_not_follow_the_registry(egress, registry, internal, way):
    with pytest.raises(ForbiddenError, match=f"port {internal}: the address is not public") as raised:
        await fetch_pin(parse_reference(f"{registry}/{way}:1"), None, "linux/amd64", egress.guard)
    assert is_denial(raised.value)


@pytest.mark.parametrize("image", ["{registry}/realm", "{registry}/redirect", "LOCALHOST:{internal}/web"])
async def test_pull_is_denied_before_the_engine_starts_it(egress, registry, internal, image):
    problem = await pull_problem(egress, "blog", image.format(registry=registry, internal=internal), None)
    assert f"port {internal}: the address is not public" in problem


async def test_project_can_still_pull_an_image_that_it_runs_from_a_registry_that_is_denied(internal):
    async def no_logins(*_):
        return ()

    cluster, repository = Cluster(), f"127.0.0.1:{internal}/web"
    cluster.state.schema = 2
    pin = ImagePin(digest=f"sha256:{'a' * 64}", origin=ImageOrigin(fingerprint="b" * 64))
    assert not cluster.put(with_pin(make_spec(image=f"{repository}:1"), pin), actor="token:revoked").error
    egress = Egress(NodeConfig(), lambda: cluster.state)
    lookup = ImageLookup("n-a", None, None, SimpleNamespace(credentials=no_logins), egress)
    assert await lookup.authorize_pull(f"{repository}@{pin.digest}", "default") == ()
    for image, project in ((f"{repository}-other:1", "default"), (f"{repository}:1", "blog")):
        with pytest.raises(ImageNotFoundError, match="not public"):
            await lookup.authorize_pull(image, project)


@pytest.mark.parametrize("image", ['127.0."0".1/web', "${A:+localhost/}web", "local\\host/web"])
def test_base_image_with_a_disguised_registry_is_denied(image):
    with pytest.raises(ForbiddenError):
        check_plain_names(["alpine:3", image])


async def test_name_is_resolved_once_and_only_allowed_addresses_are_tried(internal, monkeypatch):
    real, lookups = socket.getaddrinfo, []

    def resolve(host, *arguments, **options):
        if host != "rebinding.test":
            return real(host, *arguments, **options)
        lookups.append(host)
        return [found for one in ("127.0.0.1", "127.0.0.2") for found in real(one, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    egress = Egress(NodeConfig(network=NetworkSection(egress_allow=(f"127.0.0.2:{internal}",))), ClusterState)
    with socket.create_server(("127.0.0.2", internal)):
        async with await connect("rebinding.test", internal, egress.guard) as stream:
            assert (stream.socket.getpeername()[0], len(lookups)) == ("127.0.0.2", 1)
