"""Replace LFS pointers with their files, using the batch API and basic transfers of Git LFS. Blocks; slow to import.

The `git-lfs` program cannot be guarded: it bypasses its proxy for loopback addresses, such as the node's own API.
"""

import hashlib
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec
import requests
import trio

from node.services.git.remote_access import RemoteAccess
from node.workloads.images.guarded_http import GuardedAdapter
from orca.errors import NotDeliveredError
from orca.git_checkout import LfsObject

BATCH_OBJECTS_MAX: Final = 100
BATCH_BYTES_MAX: Final = 4 * 2**20
TIMEOUT_S: Final = 60.0
_MEDIA_TYPE: Final = "application/vnd.git-lfs+json"


class _Action(msgspec.Struct):
    href: str
    header: dict[str, str] | None = None


class _Offer(msgspec.Struct):
    oid: str
    authenticated: bool | None = None
    actions: dict[str, _Action] | None = None
    error: dict[str, object] | None = None


class _Batch(msgspec.Struct):
    objects: list[_Offer]


def download_files(access: RemoteAccess, server: str, pointers: Mapping[Path, LfsObject]) -> None:
    """Overwrite each pointer with its object from `server`. Call this in a trio thread. Raises OrcaError."""
    files = list(pointers)
    with requests.Session() as http:
        http.trust_env = False  # the node's `.netrc` is not the webhook's
        http.hooks["response"].append(_drop_redirect_body)
        for scheme in ("http://", "https://"):
            http.mount(scheme, GuardedAdapter(access.guard, TIMEOUT_S))
        client = _Client(http, access)
        try:
            for start in range(0, len(files), BATCH_OBJECTS_MAX):
                batch = files[start : start + BATCH_OBJECTS_MAX]
                offers = client.request_batch(server, {pointers[file] for file in batch})
                for file in batch:
                    client.download(file, pointers[file], offers.get(pointers[file].oid))
        except (requests.RequestException, ValueError, msgspec.DecodeError) as error:
            # Only its type, because the message may quote a signed URL.
            raise NotDeliveredError(f"no valid response from the server ({type(error).__name__})") from error


def _drop_redirect_body(response: requests.Response, **_: object) -> None:
    """Keep `requests` from reading a redirect's body, of any size, into memory."""
    if response.is_redirect:
        response.close()


class _Client:
    def __init__(self, http: requests.Session, access: RemoteAccess) -> None:
        self._http = http
        self._access = access

    def request_batch(self, server: str, objects: set[LfsObject]) -> dict[str, _Offer]:
        body = {"operation": "download", "transfers": ["basic"], "objects": [each._asdict() for each in objects]}
        headers = {"Accept": _MEDIA_TYPE, "Content-Type": _MEDIA_TYPE}
        url = f"{server.rstrip('/')}/objects/batch"
        chunks = self._read("POST", url, BATCH_BYTES_MAX, json=body, headers=headers, auth=self._authorize)
        return {offer.oid: offer for offer in msgspec.json.decode(b"".join(chunks), type=_Batch).objects}

    def download(self, file: Path, wanted: LfsObject, offer: _Offer | None) -> None:
        if offer is None or not offer.actions or "download" not in offer.actions:
            reason = offer.error.get("message") if offer and offer.error else "not offered"
            raise NotDeliveredError(f"{file.name}: {reason}; upload it with `git lfs push --all REMOTE`")

        action = offer.actions["download"]
        auth = None if offer.authenticated else self._authorize
        digest = hashlib.sha256()
        with file.open("wb") as stream:
            for chunk in self._read("GET", action.href, wanted.size, headers=action.header, auth=auth):
                digest.update(chunk)
                stream.write(chunk)
        if digest.hexdigest() != wanted.oid:
            raise NotDeliveredError(f"{file.name}: the content does not match its pointer")

    def _authorize(self, request: requests.PreparedRequest) -> requests.PreparedRequest:
        """Add the webhook's credentials for its own host. `requests` removes them on a redirect to another one."""
        if authorization := self._access.authorization(request.url or ""):
            request.headers.setdefault("Authorization", authorization)
        return request

    def _read(self, method: str, url: str, bytes_max: int, **options: Any) -> Iterator[bytes]:
        with self._http.request(method, url, stream=True, timeout=TIMEOUT_S, **options) as response:
            if not response.ok:
                raise NotDeliveredError(f"the server responded with status {response.status_code}")
            size_bytes = 0
            for chunk in response.iter_content(2**16):
                trio.from_thread.check_cancelled()
                size_bytes += len(chunk)
                if size_bytes > bytes_max:
                    raise NotDeliveredError(f"the server sent more than the expected {bytes_max} bytes")
                yield chunk
