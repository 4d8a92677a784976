"""Read an image's digest and configuration from its registry (OCI Distribution API), without pulling layers.

The engine reports `VOLUME` paths only after a full pull, which a plan must not do and a deploy should not wait for.
"""

import base64
import hashlib
import ipaddress
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

import msgspec
import trio

from node.core.network.egress_connector import DeniedError, Guard
from node.runtime.image_identity import declared_version, declared_volumes, fingerprint
from node.workloads.images.challenges import parse_challenges
from node.workloads.images.guarded_http import NETWORK_ERRORS, GuardedClient, describe_failure
from orca.client.tls import HandshakeError
from orca.errors import (
    ForbiddenError,
    ImageNotFoundError,
    NotAvailableError,
    OrcaError,
    PeerProtocolError,
    RateLimitedError,
)
from orca.http import HttpReply
from orca.model.images.pins import ImagePin
from orca.model.images.references import DEFAULT_REGISTRY, ImageReference
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.nodes.architectures import linux_architectures
from orca.model.spec.service import ImageOrigin

TIMEOUT_S: Final = 6.0
RESPONSE_BYTES_MAX: Final = 8 * 2**20
_ACCEPT: Final = (
    "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"
)
_PATH: Final = re.compile(r"[a-z0-9][\w.-]*(/[a-z0-9][\w.-]*)*")
_VERSION: Final = re.compile(r"\w[\w.-]*|sha256:[0-9a-f]{64}")


async def fetch_pin(
    reference: ImageReference,
    credentials: RegistryCredentials | None,
    platform: str,
    guard: Guard | None = None,
    known: Mapping[str, ImagePin] | None = None,
) -> ImagePin:
    """Resolve a name. For a manifest list, describe the image for `platform`, or else the first Linux image.

    Registries count each GET of a manifest against their pull limits, so none is sent if HEAD gives a `known` digest.
    Raises ForbiddenError if access is denied, ImageNotFoundError, and NotAvailableError for any other failure.
    """
    _check_name(reference)
    async with _session(reference.registry, credentials, guard) as session:
        found = known.get(await session.digest(_manifest_path(reference))) if known else None
        return found or await _read_pin(session, reference, platform)


async def check_access(reference: ImageReference, credentials: RegistryCredentials | None, guard: Guard | None) -> None:
    """Raise like `fetch_pin` if an image cannot be pulled. Uses HEAD, which does not count against pull limits."""
    _check_name(reference)
    async with _session(reference.registry, credentials, guard) as session:
        await session.get(_manifest_path(reference), "HEAD")


def is_denial(error: OrcaError) -> bool:
    """Return whether `error` comes from the guard. No other login, node or client may then be tried."""
    return isinstance(error.__cause__, DeniedError)


def _manifest_path(reference: ImageReference) -> str:
    return f"{reference.path}/manifests/{reference.digest or reference.tag}"


def _check_name(reference: ImageReference) -> None:
    if not _PATH.fullmatch(reference.path) or not _VERSION.fullmatch(reference.digest or reference.tag):
        raise ImageNotFoundError(f"{reference.name} is not a valid image name")


async def check_login(registry: str, credentials: RegistryCredentials, guard: Guard | None) -> None:
    """Raise ForbiddenError if the registry rejects `credentials`; otherwise raises like `fetch_pin`."""
    async with _session(registry, credentials, guard) as session:
        await session.get("")


@asynccontextmanager
async def _session(
    registry: str, credentials: RegistryCredentials | None, guard: Guard | None
) -> AsyncIterator[_Session]:
    url = f"https://{f'registry-1.{registry}' if registry == DEFAULT_REGISTRY else registry}/v2/"
    try:
        async with GuardedClient(guard, TIMEOUT_S, uses_proxy=not _is_loopback(url)) as http:
            with trio.fail_after(TIMEOUT_S):
                yield _Session(http, url, registry, credentials)
    except trio.TooSlowError as error:
        raise NotAvailableError(f"registry {registry} did not respond within {TIMEOUT_S:g} s") from error
    except NETWORK_ERRORS as error:
        raise NotAvailableError(f"cannot reach registry {registry}: {describe_failure(error)}") from error
    except (PeerProtocolError, ValueError, LookupError, TypeError, AttributeError, msgspec.DecodeError) as error:
        raise NotAvailableError(f"registry {registry} sent an invalid response") from error


async def _read_pin(session: _Session, reference: ImageReference, platform: str) -> ImagePin:
    async def document(kind: str, version: str) -> tuple[str, Any]:
        content = await session.get(f"{reference.path}/{kind}/{version}")
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        if ":" in version and version != digest:
            raise ValueError(f"the content does not match {version}")
        return digest, msgspec.json.decode(content)

    digest, manifest = await document("manifests", reference.digest or reference.tag)
    entries = []
    if "manifests" in manifest:
        entries = [(_platform(one.get("platform") or {}), one["digest"]) for one in manifest["manifests"]]
        best = min(entries, key=lambda one: (one[0] != platform, not one[0].startswith("linux/")))
        _, manifest = await document("manifests", best[1])
    for url in (url for layer in manifest.get("layers") or () for url in layer.get("urls") or ()):
        await session.http.check(url)  # the engine will fetch it
    _, image = await document("blobs", manifest["config"]["digest"])
    config, layers = image.get("config") or {}, image["rootfs"].get("diff_ids") or ()
    platforms = [listed for listed, _ in entries] or [_platform(image)]
    origin = ImageOrigin(
        fingerprint=fingerprint(_platform(image), layers, config),
        architectures=linux_architectures(platforms),
        # Docker's official images have their version only in an annotation.
        version=declared_version(manifest.get("annotations")) or declared_version(config.get("Labels")),
    )
    return ImagePin(digest=digest, volumes=declared_volumes(config), origin=origin)


def _platform(described: dict[str, Any]) -> str:
    return f"{described.get('os')}/{described.get('architecture')}"


def _is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class _Session:
    """Requests to the registry at `url`. Like Docker, it uses plain HTTP only on loopback."""

    def __init__(self, http: GuardedClient, url: str, registry: str, credentials: RegistryCredentials | None) -> None:
        self.http = http
        self._url = url
        self._registry = registry
        self._credentials = credentials
        self._headers = {"Accept": _ACCEPT}

    async def get(self, path: str, method: str = "GET") -> bytes:
        """Return a resource below `/v2/`."""
        return self._content(await self._request(method, path))

    async def digest(self, path: str) -> str:
        """Return the digest that HEAD gives for a manifest; empty if the registry gives none."""
        response = await self._request("HEAD", path)
        if response.status in {401, 403, 404, 429}:
            self._content(response)  # raises
        return (response.header("docker-content-digest") or "") if response.status == 200 else ""

    async def _request(self, method: str, path: str) -> HttpReply:
        """Send a request, authenticating when challenged."""
        try:
            response, url = await self._send(method, self._url + path, self._headers)
        except HandshakeError:
            if not _is_loopback(self._url):
                raise
            self._url = self._url.replace("https:", "http:", 1)
            response, url = await self._send(method, self._url + path, self._headers)
        if response.status != 401:
            return response

        challenges = parse_challenges(",".join(value for name, value in response.headers if name == "www-authenticate"))
        if url == self._url + path:
            self._headers |= await self._authorization(challenges, path, self._credentials or RegistryCredentials())
            headers = self._headers
        else:
            # The challenge comes from another host, which must not get the credentials. Its token is not kept either.
            headers = {"Accept": _ACCEPT} | await self._authorization(challenges, path, RegistryCredentials())
        response, _ = await self._send(method, url, headers)
        return response

    async def _authorization(
        self, challenges: Mapping[str, Mapping[str, str]], path: str, login: RegistryCredentials
    ) -> dict[str, str]:
        """Return the header that meets one of the `challenges` for `path`, if there is one."""
        basic = {}
        if login.password:
            pair = f"{login.username}:{login.password}".encode()
            basic = {"Authorization": f"Basic {base64.b64encode(pair).decode()}"}
        if "bearer" not in challenges:
            return basic if "basic" in challenges else {}

        # Like Docker, this asks for the repository whatever the challenge says, which may be nothing or just `*`.
        bearer = challenges["bearer"]
        scopes = bearer.get("scope", "").split()
        if path:
            own_scope = f"repository:{path.rsplit('/', 2)[0]}:pull"
            scopes = list(dict.fromkeys((*scopes, own_scope)))

        realm = bearer["realm"]
        if not realm.startswith("https://") and not (_is_loopback(realm) and _is_loopback(self._url)):
            raise NotAvailableError(f"registry {self._registry} asks for credentials over plain HTTP")
        service = {"service": bearer["service"]} if "service" in bearer else {}
        if login.identity_token:
            scope = {"scope": " ".join(scopes)} if scopes else {}
            grant = {"grant_type": "refresh_token", "refresh_token": login.identity_token, "client_id": "orca"}
            form = urlencode(service | scope | grant).encode()
            response, _ = await self._send("POST", realm, {"Content-Type": "application/x-www-form-urlencoded"}, form)
        else:
            query = urlencode({**service, "scope": scopes}, doseq=True)
            response, _ = await self._send("GET", f"{realm}{'&' if '?' in realm else '?'}{query}", basic)
        granted = msgspec.json.decode(self._content(response))
        return {"Authorization": f"Bearer {granted.get('token') or granted['access_token']}"}

    async def _send(
        self, method: str, url: str, headers: Mapping[str, str], form: bytes = b""
    ) -> tuple[HttpReply, str]:
        """Return the response and its URL. A redirect would repeat the `form`, with the login in it, to any host."""
        async with self.http.open(method, url, headers, form, follows_redirects=not form) as (response, final_url):
            body = await response.read(RESPONSE_BYTES_MAX)
        return HttpReply(status=response.status, headers=response.headers, body=body), final_url

    def _content(self, response: HttpReply) -> bytes:
        if response.status in {401, 403}:
            how = "rejected the credentials" if self._credentials else "denied access without credentials"
            raise ForbiddenError(f"registry {self._registry} {how}")
        if response.status == 404:
            raise ImageNotFoundError(f"not found in registry {self._registry}")
        if response.status == 429:
            message = f"the rate limit of registry {self._registry} was reached (status 429)"
            raise NotAvailableError(message) from RateLimitedError(message)
        if response.status != 200:
            raise NotAvailableError(f"registry {self._registry} responded with status {response.status}")
        return response.body
