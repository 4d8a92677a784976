"""Find, hold and release the images on the engine."""

import operator
import re
import secrets
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from itertools import takewhile
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import msgspec
import trio

from node.runtime.docker.engine.connection import Engine, deadline
from node.runtime.docker.engine.response_parser import read_image
from node.runtime.docker.engine.sdk_threads import QUERY_TIMEOUT_S, SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.image.ownership_tags import (
    Hold,
    holds_in,
    is_own_name,
    keep_tag,
    keep_tags_in,
    name_hash,
    names_to_remove,
)
from node.runtime.image_identity import LocalImage, declared_healthcheck, declared_volumes, fingerprint_of_id
from orca.model.ids import ClusterId, NodeId
from orca.model.images.pins import ImagePin
from orca.model.images.references import parse_reference

WALK_TIMEOUT_S: Final = 120.0
"""For the calls in which the engine visits every file of a layer."""
LIST_RETRIES: Final = 10
LIST_RETRY_S: Final = 0.1


class EngineSpace(NamedTuple):
    """The bytes that the engine keeps below `root`, apart from volumes and logs."""

    images: int
    build_cache: int
    container_files: int
    root: str


class ImageInventory:
    """The engine's images. Methods raise RuntimeUnavailableError and RuntimeFailedError."""

    def __init__(self, engine: Engine, calls: SdkPool, cluster: ClusterId, node: NodeId) -> None:
        self._engine = engine
        self._calls = calls
        self._owner = re.sub(r"[^a-z0-9/]+", "-", f"{cluster}/{node}".lower())
        self._fingerprints: dict[str, str] = {}
        self._used_at: dict[str, float] = {}
        self._shells: dict[str, bool] = {}
        self._builds = 0
        self._had_containerd_store = False

    async def inspect(self, name: str) -> LocalImage | None:
        """Return the image with this name or ID."""
        if not {"", ".", ".."}.isdisjoint(name.split("/")):
            return None  # invalid name; the engine would read it as a different path
        reply = await self._call("GET", f"/images/{quote(name, safe='/:@')}/json", tolerate=(400, 404))
        return None if reply is None else read_image(reply)

    async def with_settings(self, image: LocalImage) -> LocalImage:
        """Return `image` with its volumes and health check, which for an opaque one only a container reveals."""
        if not image.is_opaque:
            return image
        try:
            config = await self._calls.change("create_container", f"image {image.id}", partial(_inherit, image.id))
        except DockerApiError as refusal:
            raise as_error(refusal, f"read the settings of image {image.id}") from refusal
        return msgspec.structs.replace(
            image, volumes=declared_volumes(config), healthcheck=declared_healthcheck(config)
        )

    async def has_shell(self, image: LocalImage) -> bool:
        """Return whether `image` has /bin/sh."""
        if image.id not in self._shells:
            try:
                look = partial(_has_shell, image.id)
                self._shells[image.id] = await self._calls.change("create_container", f"image {image.id}", look)
            except DockerApiError as refusal:
                raise as_error(refusal, f"look for a shell in image {image.id}") from refusal
        return self._shells[image.id]

    async def ids(self) -> set[str]:
        """List every image, intermediate ones included."""
        return {one["Id"] for one in await self._list({"all": "1"})}

    async def find(self, image: str, pin: ImagePin) -> LocalImage | None:
        """Return the pinned image, even if its name `image` has been moved or removed."""
        by_digest = () if pin.is_local else (f"{parse_reference(image).repository}@{pin.digest}",)
        for name in (*by_digest, image):
            found = await self.inspect(name)
            if found is not None and found.matches(pin):
                return found
        if not pin.fingerprint:
            return None
        listed = [one["Id"] for one in await self._list({"all": "1"})]
        self._fingerprints = {one: self._fingerprints[one] for one in listed if one in self._fingerprints}
        for one in listed:
            may_match = pin.fingerprint in {self._fingerprints.get(one, pin.fingerprint), fingerprint_of_id(one)}
            if may_match and (found := await self.inspect(one)):
                if not found.is_opaque:  # a later pull may complete it
                    self._fingerprints[one] = found.fingerprint
                if found.matches(pin):
                    return found
        return None

    async def count_base_layers(self, layers: Sequence[str]) -> int:
        """Count the leading `layers` that an archive may omit. The containerd store needs all of them."""
        if await self._is_containerd_store():
            return 0
        longest = 0
        for listed in await self._list():
            if image := await self.inspect(listed["Id"]):
                longest = max(longest, sum(takewhile(bool, map(operator.eq, image.layers, layers, strict=False))))
        return longest

    async def _is_containerd_store(self) -> bool:
        """A yes is remembered: the query is slow, and what that store needs does no harm to the classic one."""
        if not self._had_containerd_store:
            self._had_containerd_store = "io.containerd" in str((await self._call("GET", "/info")).get("DriverStatus"))
        return self._had_containerd_store

    @staticmethod
    def is_own_name(image: LocalImage, name: str) -> bool:
        """Return whether Orca, rather than a user, gave `image` this name."""
        return is_own_name(image, parse_reference(name).name)

    async def hold(self, image: LocalImage) -> None:
        """Keep other nodes on this engine from collecting `image`. Does nothing to a user's image."""
        self._used_at[image.fingerprint] = trio.current_time()
        wanted = {one._replace(owner=self._owner, fingerprint=image.fingerprint).tag for one in holds_in(image.tags)}
        for tag in sorted(wanted - set(image.tags)):
            await self._tag(image.id, tag)

    async def keep(self, image: LocalImage) -> None:
        """Keep a user's image from being deleted when its name is rebuilt. The classic store never does that."""
        self._used_at[image.fingerprint] = trio.current_time()
        tag = keep_tag(self._owner, image.fingerprint)
        if not holds_in(image.tags) and tag not in image.tags and await self._is_containerd_store():
            await self._tag(image.id, tag)

    async def adopt(self, image: LocalImage, name: str, before: Collection[str], needed_by: str = "") -> None:
        """Mark an image that Orca just built, pulled or loaded as `name`, unless a user had it `before`."""
        known = holds_in(image.tags)
        if image.id in before and not known:
            return
        ancestors = known[0].ancestors if known else await self._count_intermediates(image)
        hold = Hold(self._owner, needed_by or image.fingerprint, name_hash(parse_reference(name).name), ancestors)
        self._used_at[hold.fingerprint] = trio.current_time()
        await self._tag(image.id, hold.tag)

    async def _count_intermediates(self, image: LocalImage) -> int:
        count = 0
        while image.parent and (parent := await self.inspect(image.parent)) and not (parent.tags or parent.digests):
            count, image = count + 1, parent
        return count

    async def name(self, image: LocalImage, name: str) -> None:
        """Tag `image` as `name`, unless that would move a user's tag."""
        reference = parse_reference(name)
        present = await self.inspect(name)
        if not reference.digest and (present is None or self.is_own_name(present, name)):
            await self.adopt(image, name, before=(image.id,))
            await self._tag(image.id, reference.name)

    async def discard(self, image: LocalImage, name: str) -> None:
        """Remove an image that was fetched as `name`, unless a container uses it or it has another name."""
        holds = [hold.tag for hold in holds_in(image.tags)]
        names = [tag for tag in image.tags if tag not in holds and "@" not in tag]
        if all(parse_reference(tag).name == parse_reference(name).name for tag in names):
            for one in (*names, *image.digests, *holds, image.id):
                await self._remove(one)

    @asynccontextmanager
    async def building(self) -> AsyncIterator[str]:
        """Suspend collection, which could remove a build's base image or cache.

        Yields a temporary name for the result, since a concurrent build may take its others. It is a keep tag, so that
        it is collected after a failure.
        """
        tag = keep_tag(self._owner, secrets.token_hex(32))
        self._builds += 1
        try:
            yield tag
            if (built := await self.inspect(tag)) is not None and len(built.tags) > 1:
                await self._remove(tag)
        finally:
            self._builds -= 1

    async def held(self) -> list[LocalImage]:
        """List the images that any node holds, or that this node keeps."""
        listed = {one["Id"]: one.get("RepoTags") or () for one in await self._list()}
        marked = [one for one, tags in listed.items() if holds_in(tags) or keep_tags_in(tags, self._owner)]
        found = [await self.inspect(one) for one in marked]
        return [one for one in found if one is not None]

    async def release_unused(self, held: Sequence[LocalImage], cutoff: float) -> list[str]:
        """Release this node's holds that were last renewed before `cutoff`; return the IDs of their images.

        An image that any container uses stays, including containers that Orca did not create.
        """
        released = []
        for image in held:
            for tag in keep_tags_in(image.tags, self._owner):
                if self._has_expired(image.fingerprint, cutoff):
                    await self._stop_keeping(tag)
            for hold in holds_in(image.tags):
                if hold.owner != self._owner or not self._has_expired(hold.fingerprint, cutoff):
                    continue
                in_use = {one["ImageID"] for one in await self._call("GET", "/containers/json", {"all": "1"})}
                present = await self.inspect(image.id)
                if present is not None and image.id not in in_use and self._has_expired(hold.fingerprint, cutoff):
                    await self._release(present, hold)
                    released.append(image.id)
        return released

    def _has_expired(self, fingerprint: str, cutoff: float) -> bool:
        return self._used_at.setdefault(fingerprint, trio.current_time()) < cutoff and not self._builds

    async def _stop_keeping(self, tag: str) -> None:
        """Remove a keep tag, but not the user's image, which becomes untagged if it has no other name."""
        named = {one["Id"]: set(one.get("RepoTags") or ()) for one in await self._list()}
        if {tag} in named.values():
            # Removing an image's last name deletes the image. Moving the name to another image does not.
            other = next((one for one, tags in named.items() if tags - {tag, "<none>:<none>"}), None)
            if other is None:
                return
            await self._tag(other, tag)
        await self._remove(tag)

    async def _release(self, image: LocalImage, hold: Hold) -> None:
        for name in names_to_remove(image, hold):
            await self._remove(name)
        # The engine's own pruning of parents would not stop at a user's base image that has lost its tag.
        for _ in range(hold.ancestors):
            parent = await self.inspect(image.parent) if image.parent else None
            if parent is None or parent.tags or parent.digests or not await self._remove(parent.id):
                return
            image = parent

    async def _list(self, query: dict[str, str] | None = None) -> Any:
        """List images. The containerd store responds with 404 if any image is deleted while it lists them."""
        for _ in range(LIST_RETRIES):
            if (listed := await self._call("GET", "/images/json", query, tolerate=(404,))) is not None:
                return listed
            await trio.sleep(LIST_RETRY_S)
        return await self._call("GET", "/images/json", query)

    async def _remove(self, name: str) -> bool:
        return await self._call("DELETE", f"/images/{name}", {"noprune": "1"}, tolerate=(404, 409)) is not None

    async def _tag(self, image_id: str, name: str) -> None:
        repository, _, tag = name.rpartition(":")
        await self._call("POST", f"/images/{image_id}/tag", {"repo": repository, "tag": tag})

    async def space(self) -> EngineSpace:
        """Return what `docker system df` shows."""
        usage = await self._call("GET", "/system/df")
        return EngineSpace(
            images=usage.get("LayersSize") or 0,
            build_cache=sum(record["Size"] for record in usage.get("BuildCache") or () if not record["Shared"]),
            container_files=sum(container.get("SizeRw") or 0 for container in usage.get("Containers") or ()),
            root=(await self._call("GET", "/info"))["DockerRootDir"],
        )

    async def _call(
        self, method: str, path: str, query: dict[str, str] | None = None, *, tolerate: tuple[int, ...] = ()
    ) -> Any:
        """Return the decoded response; None if it is empty or has a status in `tolerate`."""
        timeout_s = WALK_TIMEOUT_S if method == "DELETE" or path == "/system/df" else QUERY_TIMEOUT_S
        target, body = self._engine.target(path, query), b"" if method == "POST" else None
        try:
            with deadline(timeout_s, f"Docker did not respond to {method} {path}"):
                async with (
                    self._calls.interruptible(),
                    self._engine.exchange(method, target, body=body, head_timeout_s=timeout_s) as exchange,
                ):
                    content = await exchange.receive_all()
        except DockerApiError as refusal:
            if refusal.status in tolerate:
                return None
            raise as_error(refusal, f"{method} {path}") from refusal
        return msgspec.json.decode(content) if content.strip() else None  # Podman sends a newline


def _inherit(image_id: str, client: Any) -> dict[str, Any]:
    """Return the configuration that a container of this image gets."""
    with _unstarted_container(image_id, client) as container:
        return dict(client.inspect_container(container)["Config"])


def _has_shell(image_id: str, client: Any) -> bool:
    """Only a definite answer counts as a no."""
    with _unstarted_container(image_id, client) as container:
        url = f"{client.base_url}/v{client.api_version}/containers/{container}/archive"
        return bool(client.head(url, params={"path": "/bin/sh"}, timeout=client.timeout).status_code != 404)


@contextmanager
def _unstarted_container(image_id: str, client: Any) -> Iterator[str]:
    request = {"Image": image_id, "Entrypoint": ["none"], "HostConfig": {"NetworkMode": "none"}}
    container = client.create_container_from_config(request, None)["Id"]
    try:
        yield container
    finally:
        client.remove_container(container, v=True)
