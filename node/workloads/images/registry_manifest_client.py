"""Read an image's digest and configuration from its registry (OCI Distribution API), without pulling layers.

The engine reports `VOLUME` paths only after a full pull, which a plan must not do and a deploy should not wait for.
"""

import base64
import hashlib
import ipaddress
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

import msgspec
import trio

from node.core.egress_connector import DeniedError, Guard
from node.runtime.image_identity import declared_version, declared_volumes, fingerprint
from node.workloads.images.challenges import parse_challenges
from orca.errors import ForbiddenError, ImageNotFoundError, NotAvailableError, OrcaError, RateLimitedError
from orca.model.architectures import linux_architectures
from orca.model.image_pin import ImagePin
from orca.model.image_reference import DEFAULT_REGISTRY, ImageReference
from orca.model.registry_credentials import RegistryCredentials
from orca.model.spec import ImageOrigin

T = TypeVar("T")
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

    def resolve(session: _Session) -> ImagePin:
        found = known.get(session.digest(_manifest_path(reference))) if known else None
        return found or _read_pin(session, reference, platform)

    return await _run(reference.registry, credentials, guard, resolve)


async def check_access(reference: ImageReference, credentials: RegistryCredentials | None, guard: Guard | None) -> None:
    """Raise like `fetch_pin` if an image cannot be pulled. Uses HEAD, which does not count against pull limits."""
    _check_name(reference)
    await _run(reference.registry, credentials, guard, lambda session: session.get(_manifest_path(reference), "HEAD"))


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
    await _run(registry, credentials, guard, lambda session: session.get(""))


async def _run(
    registry: str, credentials: RegistryCredentials | None, guard: Guard | None, work: Callable[["_Session"], T]
) -> T:
    def blocking() -> T:
        import requests  # only nodes that talk to a registry pay for the import

        try:
            with requests.Session() as http:
                return work(_Session(http, registry, credentials, guard))
        except requests.RequestException as error:
            raise NotAvailableError(f"cannot reach registry {registry} ({type(error).__name__})") from error
        except (ValueError, LookupError, TypeError, AttributeError, msgspec.DecodeError) as error:
            raise NotAvailableError(f"registry {registry} sent an invalid response") from error

    with trio.move_on_after(TIMEOUT_S):
        return await trio.to_thread.run_sync(blocking, abandon_on_cancel=True)
    raise NotAvailableError(f"registry {registry} did not respond within {TIMEOUT_S:g} s")


def _read_pin(session: "_Session", reference: ImageReference, platform: str) -> ImagePin:
    def document(kind: str, version: str) -> tuple[str, Any]:
        content = session.get(f"{reference.path}/{kind}/{version}")
        digest = f"sha256:{hashlib.sha256(content).hexdigest()}"
        if ":" in version and version != digest:
            raise ValueError(f"the content does not match {version}")
        return digest, msgspec.json.decode(content)

    digest, manifest = document("manifests", reference.digest or reference.tag)
    entries = []
    if "manifests" in manifest:
        entries = [(_platform(one.get("platform") or {}), one["digest"]) for one in manifest["manifests"]]
        best = min(entries, key=lambda one: (one[0] != platform, not one[0].startswith("linux/")))
        _, manifest = document("manifests", best[1])
    for url in (url for layer in manifest.get("layers") or () for url in layer.get("urls") or ()):
        session.check_layer_url(url)
    _, image = document("blobs", manifest["config"]["digest"])
    config, layers = image.get("config") or {}, image["rootfs"].get("diff_ids") or ()
    platforms = [listed for listed, _ in entries] or [_platform(image)]
    origin = ImageOrigin(
        fingerprint=fingerprint(_platform(image), layers, config),
        architectures=linux_architectures(platforms),
        # Docker's official images have their version only in an annotation.
        version=declared_version(config.get("Labels")) or declared_version(manifest.get("annotations")),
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
    """Requests to one registry. Like Docker, it uses plain HTTP only on loopback. Blocks."""

    def __init__(self, http: Any, registry: str, credentials: RegistryCredentials | None, guard: Guard | None) -> None:
        from node.workloads.images.guarded_http import GuardedAdapter

        self._adapter = None if guard is None else GuardedAdapter(guard, TIMEOUT_S)
        for scheme in () if guard is None else ("http://", "https://"):
            http.mount(scheme, self._adapter)
        self._http = http
        self._registry = registry
        self._credentials = credentials
        self._url = f"https://{f'registry-1.{registry}' if registry == DEFAULT_REGISTRY else registry}/v2/"
        self._headers = {"Accept": _ACCEPT}
        http.trust_env = not _is_loopback(self._url)
        http.auth = lambda request: request  # otherwise `requests` would use ~/.netrc

    def get(self, path: str, method: str = "GET") -> bytes:
        """Return a resource below `/v2/`."""
        return self._content(self._request(method, path))

    def digest(self, path: str) -> str:
        """Return the digest that HEAD gives for a manifest; empty if the registry gives none."""
        with self._request("HEAD", path) as response:
            if response.status_code in {401, 403, 404, 429}:
                self._content(response)  # raises
            return str(response.headers.get("Docker-Content-Digest", "")) if response.status_code == 200 else ""

    def check_layer_url(self, url: str) -> None:
        """Raise ForbiddenError if the engine must not fetch a layer from `url`."""
        if self._adapter is not None:
            self._adapter.check(url)

    def _request(self, method: str, path: str) -> Any:
        """Send a request, authenticating when challenged."""
        import requests

        try:
            response = self._send(method, self._url + path, headers=self._headers)
        except requests.exceptions.SSLError:
            if not _is_loopback(self._url):
                raise
            self._url = self._url.replace("https:", "http:", 1)
            response = self._send(method, self._url + path, headers=self._headers)
        if response.status_code != 401:
            return response

        response.close()
        challenges = parse_challenges(response.headers.get("WWW-Authenticate", ""))
        if response.history:
            # The challenge comes from another host, which must not get the credentials. Its token is not kept either.
            headers = {"Accept": _ACCEPT} | self._authorization(challenges, path, RegistryCredentials())
            return self._send(method, response.url, headers=headers)
        self._headers |= self._authorization(challenges, path, self._credentials or RegistryCredentials())
        return self._send(method, self._url + path, headers=self._headers)

    def _authorization(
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
        if login.identity_token:
            grant = {"grant_type": "refresh_token", "refresh_token": login.identity_token, "client_id": "orca"}
            form = {"service": bearer.get("service"), "scope": " ".join(scopes) or None} | grant
            # A redirect would repeat the form, with the login in it, to any host.
            response = self._send("POST", realm, data=form, allow_redirects=False)
        else:
            query = {"service": bearer.get("service"), "scope": scopes}
            response = self._send("GET", realm, params=query, headers=basic)
        granted = msgspec.json.decode(self._content(response))
        return {"Authorization": f"Bearer {granted.get('token') or granted['access_token']}"}

    def _send(self, method: str, url: str, **options: Any) -> Any:
        return self._http.request(method, url, timeout=TIMEOUT_S, stream=True, **options)

    def _content(self, response: Any) -> bytes:
        with response:
            if response.status_code in {401, 403}:
                how = "rejected the credentials" if self._credentials else "denied access without credentials"
                raise ForbiddenError(f"registry {self._registry} {how}")
            if response.status_code == 404:
                raise ImageNotFoundError(f"not found in registry {self._registry}")
            if response.status_code == 429:
                message = f"the rate limit of registry {self._registry} was reached (status 429)"
                raise NotAvailableError(message) from RateLimitedError(message)
            if response.status_code != 200:
                raise NotAvailableError(f"registry {self._registry} responded with status {response.status_code}")
            content = bytearray()
            for chunk in response.iter_content(2**16):
                content += chunk
                if len(content) > RESPONSE_BYTES_MAX:
                    raise ValueError("the response is too large")
            return bytes(content)
