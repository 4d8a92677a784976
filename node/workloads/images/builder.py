"""Build images on this node and record the source of each."""

from collections.abc import AsyncGenerator, AsyncIterator, Collection
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, nullcontext
from dataclasses import dataclass
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, BinaryIO, Final

import msgspec
import trio

from consensus.driver import ReplicaDriver
from node.core.network.egress import ALLOW_HINT, Egress
from node.runtime.docker.image.context_tree import ContextTree
from node.runtime.image_identity import LocalImage
from node.workloads.images.base_images_from_build_log import BuildInputs
from node.workloads.images.build_permissions import check_name, check_no_downloads
from node.workloads.images.kept_contexts import KeptContexts
from node.workloads.images.pin_policy import is_image_id, needs_registry_consent
from node.workloads.images.registry_logins import RegistryLogins
from node.workloads.images.registry_manifest_client import fetch_pin
from node.workloads.images.registry_preflight import check_plain_names, pull_problem
from orca.errors import ConflictError, ForbiddenError, OrcaError, RuntimeFailedError
from orca.image_build_fingerprint import BuildSource, Entries, chained_digest, read_context
from orca.model.ids import ProjectName
from orca.model.images.build import ContextClaim, ContextListing
from orca.model.images.build_request import ImageBuild
from orca.model.images.pins import ImagePin, image_of, pin_of, without_alias
from orca.model.images.references import parse_reference
from orca.model.spec.service import ImageOrigin, ServiceSpec

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

BUILDS_KEPT: Final = 1000


@dataclass
class BuildRecord:
    """A build of a name. A label would not do: it changes the image, and images built on it inherit it."""

    origin: ImageOrigin
    project: ProjectName | None = None
    is_deployed: bool = False
    ticket: int = 0
    image_id: str = ""
    contexts: tuple[str, ...] = ()
    """The digests of its context, and of those of the base images that the same deploy built."""

    def is_pending(self, fingerprint: str, project: ProjectName | None) -> bool:
        """Return whether this build made that image for a deploy of `project` that has not been submitted yet."""
        return not self.is_deployed and (self.origin.fingerprint, self.project) == (fingerprint, project)


class ImageBuilder:
    """Builds images from a stream of their context."""

    def __init__(self, docker: DockerRuntime, logins: RegistryLogins, replica: ReplicaDriver, egress: Egress) -> None:
        self._egress = egress
        self._replica = replica
        self._fingerprints: dict[str, str] = {}
        self._docker = docker
        self._logins = logins
        self._records: dict[str, BuildRecord] = {}
        self._by_ticket: dict[tuple[int, ProjectName | None, str], BuildRecord] = {}
        self._naming = trio.Lock()
        self.contexts = KeptContexts()

    def latest(self, image: str) -> BuildRecord | None:
        """Return the last build of `image` since this node started."""
        return self._records.get(parse_reference(image).name)

    def built_for(self, ticket: int, project: ProjectName | None, image: str) -> BuildRecord | None:
        """Return the build of `image` for the deploy with `ticket`."""
        return self._by_ticket.get((ticket, project, parse_reference(image).name))

    def mark_deployed(self, ticket: int, specs: Collection[ServiceSpec]) -> None:
        """Note that a deploy of `specs` has committed; its builds no longer override other pins."""
        projects = {spec.project for spec in specs}
        for build in self._by_ticket.values():
            build.is_deployed |= build.ticket == ticket and build.project in projects
        for spec in specs:
            if latest := self.latest(without_alias(image_of(spec))):
                latest.is_deployed |= not latest.ticket or latest.origin.fingerprint == pin_of(spec).fingerprint

    async def claim_context(self, listing: ContextListing) -> ContextClaim:
        """Return which entries of a context the next build must send. The classic builder needs all."""
        await self._docker.wait_for_engine()
        if await self._docker.images.why_no_buildkit():
            return ContextClaim()
        return await self.contexts.claim(listing)

    @asynccontextmanager
    async def build(self, tar: AsyncIterator[bytes], request: ImageBuild) -> AsyncIterator[AsyncIterator[str]]:
        """Build `request` from `tar` and yield the engine's output by line; see `DockerRuntime.build`."""
        async with self._received(tar, request) as (files, source, context):
            request = await self._with_stored_logins(request, source)
            notes = []
            if request.is_confined:
                request = await self._with_registries(request, (*source.bases, *source.frontends))
                await self._check_confined(request, source)
                if request.options.cache_from:
                    # An imported cache joins the engine's own, which every project trusts.
                    notes.append("warning: cache_from is ignored for a token that is limited to projects")
                    options = msgspec.structs.replace(request.options, cache_from=())
                    request = msgspec.structs.replace(request, options=options)
            self._check_own_bases(request, source)
            await self._docker.wait_for_engine()
            async with (
                AsyncExitStack() as running,
                aclosing(self._run(running, notes, files, request, source, context)) as lines,
            ):
                yield lines

    async def _run(
        self,
        running: AsyncExitStack,
        notes: list[str],
        files: BinaryIO | ContextTree,
        request: ImageBuild,
        source: BuildSource,
        context: str,
    ) -> AsyncGenerator[str]:
        """Yield `notes` and the output of the build, which lasts as long as `running`. Then record it."""
        for note in notes:
            yield note

        foreign_bases = [name for name in source.bases if not self._is_built_for(request, name)]
        if request.options.pull and len(foreign_bases) < len(source.bases):
            # The builder's own `pull` applies to every base, and would ask a registry for those of this deploy too.
            for reference in map(parse_reference, foreign_bases):
                yield f"pulling {reference.name}"
                login = request.logins.get(reference.registry)
                await self._docker.images.pull(reference.name, [] if login is None else [login], lambda _: None)
            request = msgspec.structs.replace(request, options=msgspec.structs.replace(request.options, pull=False))

        before = await self._docker.inventory.ids()
        result = await running.enter_async_context(self._docker.inventory.building())
        lines = await running.enter_async_context(self._docker.build(files, _with_tag(request, result)))
        inputs = BuildInputs()
        async for line in lines:
            inputs.read(line)
            if result not in line:
                yield line
        await self._record(request, source, context, inputs, before, result)

    @asynccontextmanager
    async def _received(
        self, tar: AsyncIterator[bytes], request: ImageBuild
    ) -> AsyncIterator[tuple[BinaryIO | ContextTree, BuildSource, str]]:
        """Yield the files of a build, with what `read_context` returns for them."""
        async with self.contexts.claimed(request) if request.claim else nullcontext() as kept:
            with TemporaryFile(prefix="orca-build-") as spool:
                async for chunk in tar:
                    await trio.to_thread.run_sync(spool.write, chunk)
                spool.seek(0)

                if kept is not None:
                    source, context = await trio.to_thread.run_sync(kept.complete, spool, request)
                    yield kept.tree, source, context
                else:
                    source, context = await trio.to_thread.run_sync(read_context, spool, request, Entries())
                    spool.seek(0)
                    yield spool, source, context

    def _check_own_bases(self, request: ImageBuild, source: BuildSource) -> None:
        """Raise ConflictError if a later deploy has replaced a base image that this deploy built."""
        for name in source.bases:
            own, latest = self.built_for(request.ticket, request.project, name), self.latest(name)
            if own and latest and latest.ticket > own.ticket and latest.image_id != own.image_id:
                raise ConflictError(
                    f"this deploy was superseded by one that started later and rebuilt {name}; nothing was changed"
                )

    def _is_built_for(self, request: ImageBuild, image: str) -> bool:
        """Return whether the deploy of `request` has built `image`."""
        if request.ticket:
            return self.built_for(request.ticket, request.project, image) is not None
        build = self.latest(image)
        return build is not None and build.project == request.project and not build.is_deployed

    async def _with_stored_logins(self, request: ImageBuild, source: BuildSource) -> ImageBuild:
        """Add the project's or else the cluster's logins. A remote Dockerfile may name any registry."""
        registries = {parse_reference(base).registry for base in (*source.bases, *request.options.cache_from)}
        if request.options.url:
            registries = {login.registry for login in self._logins.list()}
        stored = {
            name: one for name in registries for one in (await self._logins.credentials(name, request.project))[:1]
        }
        return msgspec.structs.replace(request, logins=stored | request.logins)

    async def _with_registries(self, request: ImageBuild, images: Collection[str]) -> ImageBuild:
        """Limit a confined build to the registries of `images`. Raises ForbiddenError if the policy denies one."""
        check_plain_names(images)
        for name in images:
            login = request.logins.get(parse_reference(name).registry)
            if problem := await pull_problem(self._egress, request.project, name, login):
                raise ForbiddenError(
                    f"project {request.project} has no access to base image {name}: {problem}", hint=ALLOW_HINT
                )
        return msgspec.structs.replace(request, registries=tuple({parse_reference(one).registry for one in images}))

    async def _check_confined(self, request: ImageBuild, source: BuildSource) -> None:
        """Raise ForbiddenError if the build would replace or read an image that is not open to its project."""
        assert request.project is not None, "a confined build has a project"
        inventory, state = self._docker.inventory, self._replica.state
        check_no_downloads(request.project, source)
        for name in (request.tag, *request.options.tags):
            present, record = await inventory.inspect(name), self.latest(name)
            is_known = present is None or inventory.is_own_name(present, name)
            is_own_build = record is not None and record.project == request.project
            if present is not None and record is not None and record.origin.fingerprint == present.fingerprint:
                is_known = is_own_build or (is_known and record.project is None)
            check_name(state, request.project, name, None if present is None or is_known else present.fingerprint)
        for name in source.bases:
            if (found := await inventory.inspect(name)) is None:
                continue
            pin = ImagePin(digest=found.id, origin=ImageOrigin(fingerprint=found.fingerprint))
            if needs_registry_consent(state, (request.project,), name, pin) and (
                is_image_id(name) or not await self._registry_fingerprint(name, request, found.platform)
            ):
                raise ForbiddenError(
                    f"project {request.project} has no access to base image {name}",
                    hint=f"use an image from a registry: `orca registry login REGISTRY --project {request.project}`",
                )

    async def _record(
        self,
        request: ImageBuild,
        source: BuildSource,
        context: str,
        inputs: BuildInputs,
        before: Collection[str],
        result: str,
    ) -> None:
        inventory, tag = self._docker.inventory, request.tag
        built = await inventory.inspect(result) or await inventory.inspect(tag)
        if built is None:
            raise RuntimeFailedError(f"Docker built image {tag}, but it was removed immediately; build it again")
        for name in (tag, *request.options.tags):
            await inventory.adopt(built, name, before)
        names = inputs.bases or {parse_reference(name).name: "" for name in source.bases}
        bases: dict[str, str] = {}
        sources: list[str] = []
        contexts = {context}
        for name in (*names, *inputs.earlier_stages):
            found, record = await inventory.inspect(name), self._records.get(name)
            if found is not None and (found.id not in before or inventory.is_own_name(found, name)):
                await inventory.adopt(found, name, before, needed_by=built.fingerprint)
            if found is not None and record is not None and record.is_pending(found.fingerprint, request.project):
                sources.append(record.origin.source)
                contexts.update(record.contexts)
                bases |= record.origin.bases
            elif name in names and (
                identity := await self._identify(name, names[name], found, request, built.platform)
            ):
                bases[name] = identity
        origin = ImageOrigin(fingerprint=built.fingerprint, source=chained_digest(source.digest, sources), bases=bases)
        for name in (tag, *request.options.tags):
            record = BuildRecord(
                origin, request.project, ticket=request.ticket, image_id=built.id, contexts=tuple(sorted(contexts))
            )
            await self._remember(parse_reference(name).name, record)

    async def _remember(self, name: str, record: BuildRecord) -> None:
        """Store a build. Of two deploys of a project, the later one keeps the name, whichever build ends last."""
        inventory = self._docker.inventory
        if len(self._by_ticket) >= BUILDS_KEPT:
            del self._by_ticket[next(iter(self._by_ticket))]
        if record.ticket:
            self._by_ticket[record.ticket, record.project, name] = record
        async with self._naming:
            other = self._records.get(name, record)
            if other.project == record.project and 0 < record.ticket < other.ticket:
                record = other if await inventory.inspect(other.image_id) else record
            if len(self._records) >= BUILDS_KEPT:
                del self._records[next(iter(self._records))]
            self._records[name] = record
            if (image := await inventory.inspect(record.image_id)) and name not in image.tags:
                await inventory.name(image, name)

    async def _identify(
        self, name: str, digest: str, found: LocalImage | None, request: ImageBuild, platform: str
    ) -> str:
        """Return the fingerprint of a base image. BuildKit keeps those that it pulls outside the engine's images."""
        if found is not None and (digest in {"", found.id} or any(one.endswith(digest) for one in found.digests)):
            return found.fingerprint
        if not digest:
            return ""
        exact = f"{parse_reference(name).repository}@{digest}"
        fingerprint = self._fingerprints.get(exact) or await self._registry_fingerprint(exact, request, platform)
        if len(self._fingerprints) >= BUILDS_KEPT:
            self._fingerprints.clear()
        self._fingerprints[exact] = fingerprint
        return fingerprint or digest

    async def _registry_fingerprint(self, image: str, request: ImageBuild, platform: str) -> str:
        """Return the fingerprint of `image` in its registry; empty if the build's logins cannot get it."""
        reference = parse_reference(image)
        guard = self._egress.for_registry(request.project, reference.registry) if request.is_confined else None
        try:
            return (await fetch_pin(reference, request.logins.get(reference.registry), platform, guard)).fingerprint
        except OrcaError:
            return ""


def _with_tag(request: ImageBuild, tag: str) -> ImageBuild:
    options = msgspec.structs.replace(request.options, tags=(*request.options.tags, tag))
    return msgspec.structs.replace(request, options=options)
