"""The messages of Docker 20.10 to 29, its containerd store and Podman, with the hint and diagnosis for each."""

import pytest

from node.alerts.possible_causes import start_error_causes
from node.runtime.docker.errors import DockerApiError, as_error, image_error
from orca.errors import OrcaError, PortTakenError
from orca.model.replicas.failure_hints import with_hint

IMAGE = "registry.example/rate-limiter/forbidden:1"
GET = 'Get "https://registry.example/v2/"'


def diagnosis(error: OrcaError) -> str:
    causes = start_error_causes("web", f"web.1: {with_hint(error.message, error.hint)}; retrying in 1s")
    return causes[0].cause if causes else ""


@pytest.mark.parametrize(
    ("message", "hint", "cause"),
    [
        ("toomanyrequests: You have reached your unauthenticated pull rate limit.", "rate limit", "rate limit"),
        ("toomanyrequests: Rate exceeded", "rate limit", "rate limit"),
        ("unexpected status from HEAD request to https://r/v2/a: 429 Too Many Requests", "rate limit", "rate limit"),
        ("error parsing HTTP 429 response body: unexpected end of JSON input", "rate limit", "rate limit"),
        ("no matching manifest for linux/amd64 in the manifest list entries", "platform", "architecture"),
        ("no match for platform in manifest: not found", "platform", "architecture"),
        ('no image found in image index for architecture "amd64", OS "linux"', "platform", "architecture"),
        ('image operating system "windows" cannot be used on this platform', "platform", "architecture"),
        ("failed to register layer: write /usr/lib/a.so: no space left on device", "disk space", "disk is full"),
        ("failed to register layer: lchown /etc/shadow: invalid argument", "unpack", ""),
        (f"{GET}: x509: certificate signed by unknown authority", "certs.d", ""),
        (f"{GET}: http: server gave HTTP response to HTTPS client", "insecure-registries", ""),
        ("received unexpected HTTP status: 503 Service Unavailable", "server error", ""),
        (f"pull access denied for {IMAGE[:-2]}, repository does not exist", "orca registry login", "denied"),
        (f"manifest for {IMAGE} not found: manifest unknown", "name and the tag", "not found"),
        (f'failed to resolve reference "{IMAGE}": {IMAGE}: not found', "name and the tag", "not found"),
        (f"{GET}: dial tcp: lookup registry.example: no such host", "not be reached", "cannot reach"),
        (f"{GET}: net/http: TLS handshake timeout", "not be reached", "cannot reach"),
        ("something new", "docker pull", ""),
    ],
)
def test_failed_pull_gets_the_hint_and_diagnosis_of_its_cause(message: str, hint: str, cause: str) -> None:
    error = image_error(IMAGE, message)
    assert message in error.message
    assert hint in error.hint
    assert cause in diagnosis(error) if cause else not diagnosis(error)


@pytest.mark.parametrize(
    ("message", "address"),
    [
        ("failed to bind host port for 0.0.0.0:8080:172.18.0.2:80/tcp: address already in use", "0.0.0.0:8080"),
        ("failed to bind host port 127.0.0.1:8080/tcp: address already in use", "127.0.0.1:8080"),
        ("failed to bind host port [::]:8080/udp: address already in use", "[::]:8080"),
        ("Bind for :::8080 failed: port is already allocated", ":::8080"),
        ("cannot listen on the TCP port: listen tcp4 :8080: bind: address already in use", ":8080"),
    ],
)
def test_port_that_is_in_use_is_named(message: str, address: str) -> None:
    error = as_error(DockerApiError(500, message), "start replica a")
    assert isinstance(error, PortTakenError)
    assert f"host port {address} is in use" in error.message
    assert diagnosis(error) == "the host port is already in use"


@pytest.mark.parametrize(
    ("message", "hint"),
    [
        ("all predefined address pools have been fully subnetted", "default-address-pools"),
        ("could not find an available, non-overlapping IPv4 address pool among the defaults", "default-address-pools"),
        ("invalid pool request: Pool overlaps with other one on this address space", "another subnet"),
        ("no available IPv4 addresses on this network's address pools: a (b)", "larger subnet"),
        ("failed to bind host port 192.0.2.1:80/tcp: cannot assign requested address", "address that this node has"),
        ("failed to bind host port 0.0.0.0:80/tcp: permission denied", "above 1023"),
        ("error while calling PortManager.AddPort(): cannot expose privileged port 80", "above 1023"),
    ],
)
def test_network_error_names_its_remedy(message: str, hint: str) -> None:
    error = as_error(DockerApiError(500, message), "start replica a")
    assert message in error.message
    assert hint in error.hint
    assert "port is already in use" not in diagnosis(error)
