"""Replace LFS pointers with their files, using the batch API and basic transfers of Git LFS.

The `git-lfs` program cannot be guarded: it bypasses its proxy for loopback addresses, such as the node's own API.
"""

import hashlib
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from email.utils import mktime_tz, parsedate_tz
from pathlib import Path
from typing import Final

import msgspec
import trio

from node.services.git.remote_access import RemoteAccess
from node.workloads.images.guarded_http import NETWORK_ERRORS, GuardedClient, describe_failure
from orca.errors import NotDeliveredError, PeerProtocolError
from orca.git.git_checkout import LfsObject
from orca.http import HttpStream

BATCH_OBJECTS_MAX: Final = 100
BATCH_BYTES_MAX: Final = 4 * 2**20
TIMEOUT_S: Final = 60.0
ATTEMPTS_MAX: Final = 8
WAIT_S_MAX: Final = 120.0
_FIRST_WAIT_S: Final = 1.0
_MEDIA_TYPE: Final = "application/vnd.git-lfs+json"


class _RefusedError(NotDeliveredError):
    """The server has responded with an error."""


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
    # The thread has its own loop, so that decrypting, hashing and writing large files do not delay the node's.
    trio.run(_download_files, access, server, pointers)


async def _download_files(access: RemoteAccess, server: str, pointers: Mapping[Path, LfsObject]) -> None:
    files = list(pointers)
    async with GuardedClient(access.guard, TIMEOUT_S) as http:
        client = _Client(http, access)
        try:
            for start in range(0, len(files), BATCH_OBJECTS_MAX):
                batch = files[start : start + BATCH_OBJECTS_MAX]
                await client.download_all(server, {file: pointers[file] for file in batch})
        except (*NETWORK_ERRORS, PeerProtocolError, ValueError, msgspec.DecodeError) as error:
            raise NotDeliveredError(f"the download failed: {describe_failure(error)}") from error


class _Client:
    def __init__(self, http: GuardedClient, access: RemoteAccess) -> None:
        self._http = http
        self._access = access

    async def download_all(self, server: str, pointers: Mapping[Path, LfsObject]) -> None:
        """Download the files in order. A link can expire before its turn, so a refusal asks for the rest again."""
        remaining = dict(pointers)
        offers = await self._request_batch(server, set(remaining.values()))
        for file, wanted in pointers.items():
            try:
                await self._download(file, wanted, offers.get(wanted.oid))
            except _RefusedError:
                offers = await self._request_batch(server, set(remaining.values()))
                await self._download(file, wanted, offers.get(wanted.oid))
            del remaining[file]

    async def _request_batch(self, server: str, objects: set[LfsObject]) -> dict[str, _Offer]:
        body = {"operation": "download", "transfers": ["basic"], "objects": [each._asdict() for each in objects]}
        url = f"{server.rstrip('/')}/objects/batch"
        headers = {"accept": _MEDIA_TYPE, "content-type": _MEDIA_TYPE} | self._login(url)
        async with self._open("POST", url, headers, msgspec.json.encode(body)) as response:
            with trio.fail_after(TIMEOUT_S):
                content = await response.read(BATCH_BYTES_MAX)
        return {offer.oid: offer for offer in msgspec.json.decode(content, type=_Batch).objects}

    async def _download(self, file: Path, wanted: LfsObject, offer: _Offer | None) -> None:
        if offer is None or not offer.actions or "download" not in offer.actions:
            reason = offer.error.get("message") if offer and offer.error else "not offered"
            raise NotDeliveredError(f"{file.name}: {reason}; upload it with `git lfs push --all REMOTE`")

        action = offer.actions["download"]
        login = {} if offer.authenticated else self._login(action.href)
        digest = hashlib.sha256()
        async with self._open("GET", action.href, login | (action.header or {})) as response:
            with file.open("wb") as stream:
                async for chunk in response.chunks(idle_timeout_s=TIMEOUT_S):
                    trio.from_thread.check_cancelled()
                    if stream.tell() + len(chunk) > wanted.size:
                        raise NotDeliveredError(f"the server sent more than the expected {wanted.size} bytes")
                    digest.update(chunk)
                    stream.write(chunk)
        if digest.hexdigest() != wanted.oid:
            raise NotDeliveredError(f"{file.name}: the content does not match its pointer")

    def _login(self, url: str) -> dict[str, str]:
        """Return the webhook's credentials as a header, if `url` has its own host."""
        authorization = self._access.authorization(url)
        return {"authorization": authorization} if authorization else {}

    @asynccontextmanager
    async def _open(
        self, method: str, url: str, headers: Mapping[str, str], body: bytes = b""
    ) -> AsyncIterator[HttpStream]:
        for attempts_left in reversed(range(ATTEMPTS_MAX)):
            trio.from_thread.check_cancelled()
            async with self._http.open(method, url, headers, body, repeats_post=True) as (response, _):
                if response.status < 400:
                    yield response
                    return
                wait_s = _wait_s(response)
            if wait_s is None or not attempts_left:
                raise _RefusedError(f"the server responded with status {response.status}")
            await trio.sleep(wait_s)


def _wait_s(response: HttpStream) -> float | None:
    """Return how long a busy server asks its client to wait; None if it is not busy, or asks for too much."""
    asked = (response.header("retry-after") or "").strip()
    if response.status != 429 and not (response.status == 503 and asked):
        return None
    wait_s = _FIRST_WAIT_S
    if asked.isdecimal():
        wait_s = float(asked)
    elif (date := parsedate_tz(asked)) is not None:
        wait_s = max(0.0, mktime_tz(date) - time.time())
    return wait_s if wait_s <= WAIT_S_MAX else None
