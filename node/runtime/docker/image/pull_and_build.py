"""Pull images, once for all waiting replicas, and build them from a tar of the build context.

A pinned image that cannot or must not be pulled may still be fetched from another node.
"""

import base64
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple
from urllib.parse import urlencode

import msgspec
import trio

from node.core.tasks.callback_hooks import Hook
from node.runtime.docker.container.create_request import normalised_image, split_image
from node.runtime.docker.engine.connection import Engine, deadline
from node.runtime.docker.engine.response_parser import PullState
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.engine.stream_frames import JsonLines
from node.runtime.docker.errors import DockerApiError, as_error, image_error
from node.runtime.docker.image.buildkit import BUILD_SILENCE_MAX_S, INSTALL_HINT, buildkit_build, why_no_buildkit
from node.runtime.docker.image.context_tree import ContextTree
from node.runtime.docker.image.durability import ImageDurability
from node.runtime.docker.image.inventory import ImageInventory
from node.runtime.docker.registry_auth import Login, all_logins, find_login, stored_login
from node.runtime.interface import Progress
from orca.errors import ImageNotFoundError, OrcaError, RuntimeFailedError
from orca.model.ids import ProjectName
from orca.model.images.build_request import ImageBuild
from orca.model.images.pins import ImagePin, short_digest
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.replicas.allocation import PrepareProgress
from orca.model.spec.service import PullPolicy

PULL_SILENCE_MAX_S: Final = 300.0
"""Engines report progress several times a second, except while unpacking a huge layer."""

_CLASSIC_HINT: Final = (
    f"The node has only Docker's classic builder, and the Dockerfile may need BuildKit. {INSTALL_HINT}"
)

UPLOAD_TIMEOUT_S: Final = 3600.0
UPLOAD_CHUNK_BYTES: Final = 256 * 1024

FetchFromPeer = Callable[[str, ImagePin, Progress], Awaitable[str | None]]
"""Fetches a pinned image from another node; returns None on success, else the reason (empty without other nodes)."""

StoredLogins = Callable[[str, ProjectName], Awaitable[Sequence[RegistryCredentials]]]
"""Returns the cluster's credentials for a project's pull of an image. Raises ImageNotFoundError to forbid the pull."""


class _PullKey(NamedTuple):
    """Identifies a pull. Projects do not share one, because each has its own credentials."""

    image: str
    digest: str
    policy: PullPolicy
    project: ProjectName

    @property
    def exact(self) -> str:
        """The image's name with its digest, if it is pinned."""
        return f"{self.image.partition('@')[0]}@{self.digest}" if self.digest else self.image


@dataclass(eq=False)
class _Pull:
    """A pull in progress and its waiters."""

    wanted: _PullKey
    pin: ImagePin

    listeners: list[Progress] = field(default_factory=list)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    done: trio.Event = field(default_factory=trio.Event)
    error: OrcaError | None = None

    def report(self, progress: PrepareProgress) -> None:
        """Pass progress on to every waiter."""
        for listener in tuple(self.listeners):
            listener(progress)


class Images:
    """Pulls and builds images on the engine."""

    def __init__(self, engine: Engine, calls: SdkPool, inventory: ImageInventory, durability: ImageDurability) -> None:
        self._engine = engine
        self._calls = calls
        self._inventory = inventory
        self._durability = durability
        self.progressed = Hook[[]]()
        """Called whenever the engine reports on a pull."""
        self._borrow: FetchFromPeer | None = None
        self._stored_logins: StoredLogins | None = None
        self._pulls: dict[_PullKey, _Pull] = {}
        self._buildkit_worked = False
        """Whether the last build succeeded with BuildKit, which saves the next one the probe."""
        self._last_prepared: tuple[ImagePin, str] | None = None
        """A pin and its ID. If that image is removed, the start fails and is prepared again."""
        self._looking_up = trio.Lock()
        self._lookups = 0

    def use_cluster(self, borrow: FetchFromPeer, stored_logins: StoredLogins) -> None:
        """Use the cluster's registry logins, and fetch images from other nodes if they cannot be pulled."""
        self._borrow, self._stored_logins = borrow, stored_logins

    async def prepare(
        self,
        nursery: trio.Nursery,
        image: str,
        pin: ImagePin,
        policy: PullPolicy,
        project: ProjectName,
        progress: Progress,
    ) -> None:
        """Fetch the pinned image if needed, or without a pin `image` per `policy`. Raises ImageNotFoundError."""
        image = normalised_image(image)
        wanted = _PullKey(image, pin.digest, policy, project)
        if self._durability.was_interrupted(wanted.exact):
            with suppress(ImageNotFoundError):  # without a source, what this node has may still be intact
                await self._share(nursery, wanted, pin, progress)
        if pin.digest:
            if await self._hold_if_present(image, pin):
                return
        elif policy is not PullPolicy.ALWAYS:
            try:
                await self._calls.query("inspect_image", partial(_inspect, image))
                return
            except DockerApiError as refusal:
                if refusal.status != 404:
                    raise as_error(refusal, f"inspect image {image}") from refusal
        await self._share(nursery, wanted, pin, progress)

    async def _hold_if_present(self, image: str, pin: ImagePin) -> bool:
        """Protect a pinned image from collection, and return whether the engine has it.

        Replicas that start together share a lookup, which costs the containerd store tens of milliseconds of CPU time.
        """
        earlier_lookups = self._lookups
        async with self._looking_up:
            is_last_prepared = self._last_prepared is not None and self._last_prepared[0] == pin
            if is_last_prepared and self._lookups > earlier_lookups:
                return True

            found = await self._inventory.find(image, pin)
            if found is None:
                self._last_prepared = None
                return False
            await self._inventory.hold(found)
            if pin.is_local:  # no registry could supply it again
                await self._inventory.keep(found)
            self._last_prepared = pin, found.id
            self._lookups += 1
            return True

    async def pinned_id(self, image: str, pin: ImagePin) -> str:
        """Return the engine's ID of a pinned image. Raises ImageNotFoundError."""
        if self._last_prepared is not None and self._last_prepared[0] == pin:
            return self._last_prepared[1]
        found = await self._inventory.find(image, pin)
        if found is None:
            raise _pin_missing(image, pin)
        return found.id

    async def _share(self, nursery: trio.Nursery, wanted: _PullKey, pin: ImagePin, progress: Progress) -> None:
        pull = self._pulls.get(wanted)
        if pull is None:
            pull = self._pulls[wanted] = _Pull(wanted, pin)
            nursery.start_soon(self._pull, pull)
        pull.listeners.append(progress)
        try:
            async with self._calls.interruptible():
                await pull.done.wait()
        finally:
            pull.listeners.remove(progress)
            # An engine that seems hung may only be slow. Its pull goes on, and the next attempt joins it.
            if not pull.listeners and not pull.done.is_set() and not self._calls.down_reason:
                pull.scope.cancel()
                if self._pulls.get(wanted) is pull:
                    del self._pulls[wanted]
        if pull.error is not None:
            # Raise a new exception for each waiter, because an exception accumulates its traceback.
            raise type(pull.error)(pull.error.message, hint=pull.error.hint) from pull.error

    async def _pull(self, pull: _Pull) -> None:
        try:
            with pull.scope:
                async with self._durability.fetching(pull.wanted.exact):
                    await self._obtain(pull)
                    if self._durability.was_interrupted(pull.wanted.exact):
                        await self._replace(pull)
                if pull.pin.digest and (found := await self._inventory.find(pull.wanted.image, pull.pin)):
                    await self._inventory.name(found, pull.wanted.image)
        except OrcaError as error:
            pull.error = error
        finally:
            pull.done.set()
            if self._pulls.get(pull.wanted) is pull:
                del self._pulls[pull.wanted]

    async def _obtain(self, pull: _Pull) -> None:
        try:
            await self._pull_from_registry(pull)
        except ImageNotFoundError as error:
            await self._fetch_from_peer(pull, error)

    async def _replace(self, pull: _Pull) -> None:
        """The engine reuses the layers that it has, and deletes them only with a complete image."""
        image, inventory = pull.wanted.image, self._inventory
        if found := await (inventory.find(image, pull.pin) if pull.pin.digest else inventory.inspect(image)):
            await inventory.discard(found, image)
        await self._obtain(pull)

    async def _pull_from_registry(self, pull: _Pull) -> None:
        image, digest, policy, project = pull.wanted
        if pull.pin.is_local or policy is PullPolicy.NEVER:
            raise _pin_missing(image, pull.pin) if digest else _never_pulled(image)
        exact = pull.wanted.exact
        await self.pull(exact, await self._stored_logins(exact, project) if self._stored_logins else (), pull.report)

    async def _fetch_from_peer(self, pull: _Pull, error: ImageNotFoundError) -> None:
        """Fetch the image from another node, or raise `error` extended with the other nodes' reasons."""
        if not pull.pin.fingerprint or self._borrow is None:
            raise error
        reasons = await self._borrow(pull.wanted.image, pull.pin, pull.report)
        if reasons is not None:
            others = f"; no other node could provide it ({reasons})" if reasons else ""
            raise ImageNotFoundError(error.message + others, hint=error.hint) from error

    async def registry_digest(self, image: str, credentials: RegistryCredentials | None) -> str:
        """Have the engine ask the registry for the digest of `image`. Raises ImageNotFoundError."""
        reference = parse_reference(image)
        headers = (("x-registry-auth", stored_login(reference.registry, credentials).header),) if credentials else ()
        target = self._engine.target(f"/distribution/{reference.name}/json")
        try:
            async with self._calls.interruptible(), self._engine.exchange("GET", target, headers=headers) as exchange:
                reply = msgspec.json.decode(await exchange.receive_all())
        except DockerApiError as refusal:
            raise image_error(image, refusal.message) from refusal
        return str(reply["Descriptor"]["digest"])

    async def pull(self, image: str, credentials: Sequence[RegistryCredentials], progress: Progress) -> None:
        """Pull with each of `credentials`, then with the node's own, until one works. Raises ImageNotFoundError."""
        before, errors = await self._inventory.ids(), []
        for one in (*credentials, None):
            if one is None:
                login = await self._calls.query("registry_auth", partial(find_login, split_image(image)[0]))
            else:
                login = stored_login(parse_reference(image).registry, one)
            try:
                await self._fetch(image, login, progress)
            except DockerApiError as refusal:
                errors.append(image_error(image, refusal.message, login))
                continue
            if found := await self._inventory.inspect(parse_reference(image).name):
                await self._inventory.adopt(found, image, before)
            await self._durability.sync()
            return
        raise errors[0]

    async def _fetch(self, image: str, login: Login, progress: Progress) -> None:
        repository, tag = split_image(image)
        target = self._engine.target("/images/create", {"fromImage": repository, "tag": tag})
        state, lines, shown = PullState(), JsonLines(), PrepareProgress(step="pulling")
        progress(shown)
        headers = (("x-registry-auth", login.header),) if login.header else ()
        async with self._engine.exchange(
            "POST", target, headers=headers, body=b"", head_timeout_s=PULL_SILENCE_MAX_S
        ) as exchange:
            while True:
                with deadline(PULL_SILENCE_MAX_S, f"Docker reported no progress in pulling {image}"):
                    chunk = await exchange.receive()
                if chunk is None:
                    return
                self.progressed()
                for line in _decoded(lines, chunk):
                    if "error" in line:
                        raise DockerApiError(500, str(line["error"]))
                    summed = state.take(line)
                    if summed is not None and summed != shown:
                        shown = summed
                        progress(shown)

    async def why_no_buildkit(self) -> str:
        """Return the reason why builds use the classic builder; empty if they do not."""
        return "" if self._buildkit_worked else await why_no_buildkit(self._engine.address)

    @asynccontextmanager
    async def build(
        self, files: BinaryIO | Path | ContextTree, request: ImageBuild
    ) -> AsyncIterator[AsyncIterator[str]]:
        """Build an image, yielding the builder's output lines; the image exists once they are exhausted.

        Raises RuntimeFailedError with the failed step's message, at the latest after the last line. Exiting the context
        early cancels the build.
        """
        self._calls.require_open()
        logins = await self._calls.query("registry_auth", partial(all_logins, request.logins))
        problem = await self.why_no_buildkit()
        self._buildkit_worked = False
        if not problem:
            async with buildkit_build(self._engine.address, files, request, logins) as lines:
                yield lines
            self._buildkit_worked = True
            await self._durability.sync()
            return
        if isinstance(files, ContextTree):
            raise RuntimeFailedError(f"cannot build image {request.tag}: {problem}", hint="deploy again")
        if essential := request.options.essential():
            raise RuntimeFailedError(
                f"cannot build image {request.tag}: these options need BuildKit: {', '.join(essential)}; {problem}",
                hint=INSTALL_HINT,
            )
        try:
            async with self._classic_build(files, request, logins, problem) as lines:
                yield lines
        except DockerApiError as refusal:
            error = as_error(refusal, f"build image {request.tag}")
            error.hint = error.hint or _CLASSIC_HINT
            raise error from refusal
        await self._durability.sync()

    @asynccontextmanager
    async def _classic_build(
        self, tar: BinaryIO | Path, request: ImageBuild, logins: Mapping[str, Any], problem: str
    ) -> AsyncIterator[AsyncIterator[str]]:
        header = base64.urlsafe_b64encode(msgspec.json.encode(logins)).decode()
        headers = (("content-type", "application/x-tar"), ("x-registry-config", header))
        tags = urlencode([("t", normalised_image(tag)) for tag in (request.tag, *request.options.tags)])
        target = f"{self._engine.target('/build', _classic_query(request))}&{tags}"
        notice = f"warning: using Docker's classic builder, because {problem}. {INSTALL_HINT}"
        async with (
            aclosing(_read_chunks(tar)) as pieces,
            self._engine.upload(target, pieces, headers, timeout_s=UPLOAD_TIMEOUT_S) as exchange,
            aclosing(_build_lines(exchange.receive, request.tag, notice)) as lines,
        ):
            yield lines


def _classic_query(request: ImageBuild) -> dict[str, str]:
    options = request.options
    given = {
        "buildargs": request.args,
        "labels": options.labels,
        "cachefrom": options.cache_from,
        "nocache": options.no_cache,
        "pull": options.pull,
        "shmsize": options.shm_bytes,
        "rm": True,
        "forcerm": True,
    }
    query = {key: msgspec.json.encode(value).decode() for key, value in given.items() if value}
    texts = {"dockerfile": request.dockerfile, "target": request.target, "platform": options.platform}
    return query | {key: text for key, text in texts.items() if text}


def _pin_missing(image: str, pin: ImagePin) -> ImageNotFoundError:
    return ImageNotFoundError(
        f"image {image} ({short_digest(pin.digest)}), which this revision is pinned to, is not on this node",
        hint="Start a node that has it, or deploy again to build or resolve the image.",
    )


def _never_pulled(image: str) -> ImageNotFoundError:
    return ImageNotFoundError(
        f"image {image} is not on this node, and the spec says never to pull it",
        hint=f"Build or load it on a node (`docker load`, `docker build -t {image} .`), or push it to a registry.",
    )


async def _build_lines(receive: Any, tag: str, notice: str) -> AsyncGenerator[str]:
    yield notice
    reader, rest = JsonLines(), ""
    while True:
        with deadline(BUILD_SILENCE_MAX_S, f"Docker printed nothing while building {tag}"):
            chunk = await receive()
        if chunk is None:
            break
        for line in _decoded(reader, chunk):
            if "error" in line:
                if rest.strip():
                    yield rest
                raise RuntimeFailedError(
                    f"Docker could not build image {tag}: {str(line['error']).strip()}", hint=_CLASSIC_HINT
                )
            *whole, rest = (rest + _text(line)).split("\n")
            for text in whole:
                if text.strip():
                    yield text.rstrip("\r")
    if rest.strip():
        yield rest


def _text(line: dict[str, Any]) -> str:
    if "stream" in line:
        return str(line["stream"])
    # Skip the frequent progress updates of a base image pull, and keep only its status lines.
    if "status" in line and not line.get("progressDetail"):
        layer = f"{line['id']}: " if line.get("id") else ""
        return f"{layer}{line['status']}\n"
    return ""


def _decoded(reader: JsonLines, chunk: bytes) -> list[dict[str, Any]]:
    try:
        return reader.feed(chunk)
    except ValueError as error:
        raise RuntimeFailedError(f"invalid JSON from Docker: {error}") from error


async def _read_chunks(tar: BinaryIO | Path) -> AsyncGenerator[bytes]:
    file = await trio.to_thread.run_sync(tar.open, "rb") if isinstance(tar, Path) else tar
    try:
        while piece := await trio.to_thread.run_sync(file.read, UPLOAD_CHUNK_BYTES):
            yield piece
    finally:
        if isinstance(tar, Path):
            file.close()


def _inspect(image: str, client: Any) -> None:
    client.inspect_image(image)
