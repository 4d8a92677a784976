"""Images: fetched once however many copies wait for them, and built from a directory's tar.

What cannot be pulled, or is not to be, may still be on another node: `borrow` asks there.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final, NamedTuple

import msgspec
import trio

from node.runtime.base import Progress
from node.runtime.docker.calls import Calls
from node.runtime.docker.connection import Engine, deadline
from node.runtime.docker.frames import JsonLines
from node.runtime.docker.inventory import ImageInventory
from node.runtime.docker.logins import Login, all_logins, find_login, stored_login
from node.runtime.docker.reading import PullState
from node.runtime.docker.refusals import EngineRefusedError, as_error, image_error
from node.runtime.docker.request import normalised_image, split_image
from orca.errors import ImageNotFoundError, OrcaError, RuntimeFailedError
from orca.model.allocation import PrepareProgress
from orca.model.ids import ProjectName
from orca.model.image_pin import ImagePin, short_digest
from orca.model.image_reference import parse_reference
from orca.model.registry import RegistryCredentials
from orca.model.spec import PullPolicy
from orca.model.view import ImageBuild

PULL_SILENCE_MAX_S: Final = 300.0
"""Engines report progress several times a second; only unpacking one huge layer is silent for long."""

BUILD_SILENCE_MAX_S: Final = 3600.0
"""A build step may compile for a long time without a word."""

UPLOAD_TIMEOUT_S: Final = 3600.0
UPLOAD_PIECE_BYTES: Final = 256 * 1024

Borrow = Callable[[str, Progress], Awaitable[str | None]]
"""Has an image from another node: None when it is here now, else why not (empty: there is no other node)."""


BorrowPinned = Callable[[str, ImagePin, Progress], Awaitable[str | None]]
"""Like `Borrow`, for a pinned image."""

StoredLogins = Callable[[str, ProjectName], Awaitable[Sequence[RegistryCredentials]]]
"""Returns the cluster's credentials for a registry that a project may use."""


class _Wanted(NamedTuple):
    """Identifies a pull. Projects do not share one, because each has its own credentials."""

    image: str
    digest: str
    policy: PullPolicy
    project: ProjectName


@dataclass(eq=False)
class _Pull:
    """One fetch that is under way, and who waits for it."""

    wanted: _Wanted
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
    """The images of the engine."""

    def __init__(self, engine: Engine, calls: Calls, inventory: ImageInventory) -> None:
        self._engine = engine
        self._calls = calls
        self._inventory = inventory
        self.borrow: Borrow | None = None
        self.borrow_pinned: BorrowPinned | None = None
        self.stored_logins: StoredLogins | None = None
        self._pulls: dict[_Wanted, _Pull] = {}

    async def prepare(
        self,
        nursery: trio.Nursery,
        image: str,
        pin: ImagePin,
        policy: PullPolicy,
        project: ProjectName,
        progress: Progress,
    ) -> None:
        """Have the pinned image on this node, or without a pin `image` as `policy` says. Raises ImageNotFoundError."""
        image = normalised_image(image)
        if pin.digest:
            if found := await self._inventory.find(image, pin):
                await self._inventory.hold(found)
                return
        elif policy is not PullPolicy.ALWAYS:
            try:
                await self._calls.query("inspect_image", partial(_inspect, image))
                return
            except EngineRefusedError as refusal:
                if refusal.status != 404:
                    raise as_error(refusal, f"look for image {image}") from refusal
        await self._share(nursery, _Wanted(image, pin.digest, policy, project), pin, progress)

    async def pinned_id(self, image: str, pin: ImagePin) -> str:
        """Return the engine's ID of a pinned image. Raises ImageNotFoundError."""
        found = await self._inventory.find(image, pin)
        if found is None:
            raise _pin_missing(image, pin)
        return found.id

    async def _share(self, nursery: trio.Nursery, wanted: _Wanted, pin: ImagePin, progress: Progress) -> None:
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
            if not pull.listeners and not pull.done.is_set():
                pull.scope.cancel()
                if self._pulls.get(wanted) is pull:
                    del self._pulls[wanted]
        if pull.error is not None:
            # One error may be raised to several waiters, and a raised exception keeps its traceback.
            raise type(pull.error)(pull.error.message, hint=pull.error.hint) from pull.error

    async def _pull(self, pull: _Pull) -> None:
        try:
            with pull.scope:
                try:
                    await self._pull_from_registry(pull)
                except ImageNotFoundError as error:
                    await self._borrow(pull, error)
                if pull.pin.digest and (found := await self._inventory.find(pull.wanted.image, pull.pin)):
                    await self._inventory.name(found, pull.wanted.image)
        except OrcaError as error:
            pull.error = error
        finally:
            pull.done.set()
            if self._pulls.get(pull.wanted) is pull:
                del self._pulls[pull.wanted]

    async def _pull_from_registry(self, pull: _Pull) -> None:
        image, digest, policy, project = pull.wanted
        if pull.pin.is_local or policy is PullPolicy.NEVER:
            raise _pin_missing(image, pull.pin) if digest else _never_pulled(image)
        stored = await self.stored_logins(parse_reference(image).registry, project) if self.stored_logins else ()
        await self.pull(f"{image.partition('@')[0]}@{digest}" if digest else image, stored, pull.report)

    async def _borrow(self, pull: _Pull, error: ImageNotFoundError) -> None:
        """Have it from another node; raises `error`, with what the others said, when none gives it."""
        image, digest, policy, _ = pull.wanted
        if pull.pin.fingerprint and self.borrow_pinned is not None:
            reasons = await self.borrow_pinned(image, pull.pin, pull.report)
        elif not digest and self.borrow is not None and policy is not PullPolicy.ALWAYS:
            before = await self._inventory.ids()
            reasons = await self.borrow(image, pull.report)
            if reasons is None and (found := await self._inventory.inspect(image)):
                await self._inventory.adopt(found, image, before)
        else:
            raise error
        if reasons is not None:
            others = f"; no other node gave it ({reasons})" if reasons else ""
            raise ImageNotFoundError(error.message + others, hint=error.hint) from error

    async def registry_digest(self, image: str, credentials: RegistryCredentials | None) -> str:
        """Have the engine ask the registry for the digest of `image`. Raises ImageNotFoundError."""
        reference = parse_reference(image)
        headers = (("x-registry-auth", stored_login(reference.registry, credentials).header),) if credentials else ()
        target = self._engine.target(f"/distribution/{reference.name}/json")
        try:
            async with self._calls.interruptible(), self._engine.exchange("GET", target, headers=headers) as exchange:
                reply = msgspec.json.decode(await exchange.receive_all())
        except EngineRefusedError as refusal:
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
            except EngineRefusedError as refusal:
                errors.append(image_error(image, refusal.message, login))
                continue
            if found := await self._inventory.inspect(parse_reference(image).name):
                await self._inventory.adopt(found, image, before)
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
                for line in _decoded(lines, chunk):
                    if "error" in line:
                        raise EngineRefusedError(500, str(line["error"]))
                    summed = state.take(line)
                    if summed is not None and summed != shown:
                        shown = summed
                        progress(shown)

    @asynccontextmanager
    async def build(self, tar: BinaryIO | Path, request: ImageBuild) -> AsyncIterator[AsyncIterator[str]]:
        """Build an image; gives the lines that the engine prints.

        Reading them to their end waits for the image. Raises RuntimeFailedError, at
        the latest after the last line, with the words of the step that failed;
        leaving the context early ends the build.
        """
        query = {
            "t": normalised_image(request.tag),
            "dockerfile": request.dockerfile,
            "buildargs": msgspec.json.encode(request.args).decode(),
            "rm": "1",
            "forcerm": "1",
        }
        if request.target is not None:
            query["target"] = request.target
        self._calls.require_open()
        header = await self._calls.query("registry_auth", partial(all_logins, request.logins))
        headers = (("content-type", "application/x-tar"), *((("x-registry-config", header),) if header else ()))
        target = self._engine.target("/build", query)
        try:
            async with (
                aclosing(_pieces(tar)) as pieces,
                self._engine.upload(target, pieces, headers, timeout_s=UPLOAD_TIMEOUT_S) as exchange,
                aclosing(_build_lines(exchange.receive, request.tag)) as lines,
            ):
                yield lines
        except EngineRefusedError as refusal:
            raise as_error(refusal, f"build image {request.tag}") from refusal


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


async def _build_lines(receive: Any, tag: str) -> AsyncGenerator[str, None]:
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
                raise RuntimeFailedError(f"Docker could not build image {tag}: {str(line['error']).strip()}")
            *whole, rest = (rest + _text(line)).split("\n")
            for text in whole:
                if text.strip():
                    yield text.rstrip("\r")
    if rest.strip():
        yield rest


def _text(line: dict[str, Any]) -> str:
    if "stream" in line:
        return str(line["stream"])
    # Progress of the pull of a base image comes many times a second; only its words are for people.
    if "status" in line and not line.get("progressDetail"):
        layer = f"{line['id']}: " if line.get("id") else ""
        return f"{layer}{line['status']}\n"
    return ""


def _decoded(reader: JsonLines, chunk: bytes) -> list[dict[str, Any]]:
    try:
        return reader.feed(chunk)
    except ValueError as error:
        raise RuntimeFailedError(f"Docker answered something that is no JSON: {error}") from error


async def _pieces(tar: BinaryIO | Path) -> AsyncGenerator[bytes, None]:
    file = await trio.to_thread.run_sync(tar.open, "rb") if isinstance(tar, Path) else tar
    try:
        while piece := await trio.to_thread.run_sync(file.read, UPLOAD_PIECE_BYTES):
            yield piece
    finally:
        if isinstance(tar, Path):
            file.close()


def _inspect(image: str, client: Any) -> None:
    client.inspect_image(image)
