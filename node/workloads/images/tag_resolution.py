"""Resolve an image name on this node's engine and in its registry."""

import enum
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.status import rehearsed_project
from node.core.network.egress import ALLOW_HINT, Egress
from node.core.network.egress_connector import Guard
from node.runtime.image_identity import LocalImage
from node.workloads.images.builder import ImageBuilder
from node.workloads.images.pin_policy import Candidate, Evidence
from node.workloads.images.registry_logins import RegistryLogins
from node.workloads.images.registry_manifest_client import check_access, fetch_pin, is_denial
from node.workloads.images.registry_preflight import pull_problem
from orca.client.docker_credentials import docker_credentials
from orca.errors import ForbiddenError, ImageNotFoundError, NotAvailableError, OrcaError, RateLimitedError
from orca.model.ids import AllocationId, NodeId, ProjectName
from orca.model.images.pins import CONTENT_PREFIX, ImagePin, image_of, pin_of
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.nodes.architectures import linux_architectures
from orca.model.spec.service import ContainerImage, ImageOrigin, PullPolicy, ServiceSpec

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

ENGINE_PULL_S: Final = 8.0
"""Pull timeout for learning the volumes of an image whose registry only the engine can reach."""
DEFAULT_PLATFORM: Final = "linux/amd64"
PINS_KEPT: Final = 1000


class Depth(enum.Enum):
    """The level of detail to fetch from a registry."""

    ACCESS = "access"
    """Only check that a digest can be pulled."""
    METADATA = "metadata"
    ROUTINE = "routine"
    """Metadata that can wait, so the engine does not try again after a rate limit."""
    ARCHITECTURES = "architectures"
    """Metadata, read again even if the image is known, because its pin lacks the architectures or the version."""
    PULL = "pull"
    """Metadata, and the whole image if there is no other way to get that."""


class ImageQuery(msgspec.Struct, frozen=True, kw_only=True):
    """An image name as a service of `project` uses it. Unless it `is_confined`, its registry may be anywhere."""

    image: str
    pull: PullPolicy
    project: ProjectName
    is_confined: bool = False

    def at(self, digest: str) -> ImageQuery:
        """Return the query for `digest` in the same repository."""
        return msgspec.structs.replace(self, image=f"{parse_reference(self.image).repository}@{digest}")


class RegistryResult(NamedTuple):
    """`credentials` are set if the image needs a login that the cluster does not have."""

    pin: ImagePin
    credentials: RegistryCredentials | None = None


def query_of(spec: ServiceSpec, *, is_confined: bool = True) -> ImageQuery:
    """Return the query for a container service."""
    assert isinstance(spec.source, ContainerImage), "a Wasm module has no image"
    return ImageQuery(image=image_of(spec), pull=spec.source.pull, project=spec.project, is_confined=is_confined)


def is_outage(error: OrcaError) -> bool:
    """Return whether a query has failed without a definite answer from the registry."""
    return isinstance(error, NotAvailableError) or isinstance(error.__cause__, NotAvailableError)


def _registry_pins(state: ClusterState, project: ProjectName, image: str) -> dict[str, ImagePin]:
    """Return, by digest, the described images that `project` has from the repository of `image`."""
    repository = parse_reference(image).repository
    specs = (one.spec for record in state.service_table.of_projects(project) for one in record.revisions)
    pins = (pin_of(one) for one in specs if image_of(one) and parse_reference(image_of(one)).repository == repository)
    return {
        pin.digest: msgspec.structs.replace(
            pin, origin=ImageOrigin(fingerprint=pin.fingerprint, architectures=pin.architectures, version=pin.version)
        )
        for pin in pins
        if pin.fingerprint and not pin.is_local
    }


class ImageLookup:
    """Resolves image names. A node without a working engine has no local images, but can still query registries."""

    def __init__(
        self,
        node: NodeId,
        docker: DockerRuntime | None,
        builder: ImageBuilder | None,
        logins: RegistryLogins,
        egress: Egress,
    ) -> None:
        self._egress = egress
        self._resolved: dict[tuple[ProjectName, str], ImagePin] = {}
        self._node = node
        self._docker = docker
        self._builder = builder
        self._logins = logins

    @property
    def engine(self) -> DockerRuntime | None:
        """The engine, if it is available."""
        return self._docker if self._docker is not None and self._docker.state().is_available else None

    async def wait_for_engine(self) -> str:
        """Wait for the engine to connect. Return the reason if it is unavailable."""
        return "" if self._docker is None else await self._docker.wait_for_engine()

    async def local(self, query: ImageQuery, previous: ImagePin, ticket: int = 0) -> Candidate | None:
        """Return the image that the deploy with `ticket` built, or else the one that has the name on this node."""
        own = self._builder.built_for(ticket, query.project, query.image) if self._builder else None
        engine = self.engine
        if engine is None or (found := await engine.inventory.inspect(own.image_id if own else query.image)) is None:
            return None
        await engine.inventory.hold(found)
        found = await engine.inventory.with_settings(found)
        build = own or (self._builder.latest(query.image) if self._builder else None)
        if build is not None and build.origin.fingerprint == found.fingerprint:
            if build.ticket not in {0, ticket} and not build.is_deployed and previous.digest:
                return None  # its own deploy was superseded or rejected, or is still to come
            origin = msgspec.structs.replace(build.origin, node=self._node)
            pin = ImagePin(digest=CONTENT_PREFIX + found.fingerprint, volumes=found.volumes, origin=origin)
            pin = pin.with_architectures(linux_architectures([found.platform]))
            evidence = Evidence.OWN_TAG if build.is_deployed else Evidence.BUILD
            return Candidate(pin=pin, evidence=evidence, since_ms=found.created_at_ms)
        pin = await self._pin(query, found)
        if engine.inventory.is_own_name(found, query.image):
            return Candidate(pin=pin, evidence=Evidence.OWN_TAG, since_ms=found.created_at_ms)
        pinned = await engine.inventory.find(query.image, previous) if previous.digest else None
        is_moved = pinned is not None and engine.inventory.is_own_name(pinned, query.image)
        evidence = Evidence.MOVED_TAG if is_moved else Evidence.USER_TAG
        return Candidate(pin=pin, evidence=evidence, since_ms=max(found.created_at_ms, found.tagged_at_ms))

    async def running(self, query: ImageQuery, allocation: AllocationId) -> ImagePin | None:
        """Return the image of a container on this node. Raises InstanceNotFoundError."""
        engine = self.engine
        if engine is None or (found := await engine.running_image(allocation)) is None:
            return None
        return await self._pin(query, await engine.inventory.with_settings(found))

    async def pinned(self, query: ImageQuery, pin: ImagePin) -> ImagePin | None:
        """Describe a pinned image again, if this node has it."""
        if self.engine is None or (found := await self.engine.inventory.find(query.image, pin)) is None:
            return None
        return await self._pin(query, found)

    async def has(self, image: str, pin: ImagePin) -> bool:
        """Return whether this node has the pinned image."""
        return self.engine is not None and await self.engine.inventory.find(image, pin) is not None

    async def has_other_bases(self, origin: ImageOrigin) -> bool:
        """Return whether a build on this node would use different base images than `origin` did."""
        for name, fingerprint in origin.bases.items():
            found = await self.engine.inventory.inspect(name) if self.engine else None
            if found is not None and found.fingerprint != fingerprint:
                return True
        return False

    async def _pin(self, query: ImageQuery, found: LocalImage) -> ImagePin:
        reference = parse_reference(query.image)
        known = (one.digest for one in map(parse_reference, found.digests) if one.repository == reference.repository)
        digest = "" if query.pull is PullPolicy.NEVER else reference.digest or next(known, "")
        if digest == found.id:
            # The containerd store reports a digest for every image, even one that was never pushed.
            try:
                await self.registry(query.at(digest), depth=Depth.ACCESS)
            except OrcaError:
                digest = ""
        origin = ImageOrigin(fingerprint=found.fingerprint, node=self._node, version=found.version)
        pin = ImagePin(digest=digest or CONTENT_PREFIX + found.fingerprint, volumes=found.volumes, origin=origin)
        # A registry may have the same digest for other architectures too.
        return pin.with_architectures(linux_architectures([found.platform]) if pin.is_local else ())

    async def registry(
        self,
        query: ImageQuery,
        offered: RegistryCredentials | None = None,
        *,
        depth: Depth = Depth.METADATA,
        platform: str = "",
    ) -> RegistryResult:
        """Query the registry with the stored logins, anonymously, with `offered`, then with the node's `docker login`.

        `platform` defaults to this node's. Raises ForbiddenError, ImageNotFoundError or NotAvailableError.
        """
        registry = parse_reference(query.image).registry
        stored = await self._logins.credentials(registry, query.project)

        async def attempts() -> AsyncGenerator[RegistryCredentials | None]:
            for one in dict.fromkeys((*stored, None, offered)):
                yield one
            with suppress(NotAvailableError):  # the pull reports an unreadable configuration
                if (own := await docker_credentials(registry)) not in (*stored, None, offered):
                    yield own

        errors: list[OrcaError] = []
        async with aclosing(attempts()) as logins:
            async for credentials in logins:
                try:
                    pin = await self._query_registry(query, credentials, platform, depth=depth)
                except (ForbiddenError, ImageNotFoundError) as error:
                    if is_denial(error):
                        raise
                    errors.insert(0 if credentials else len(errors), error)
                else:
                    return RegistryResult(pin, None if credentials in stored else credentials)
        raise errors[0]

    async def authorize_pull(self, image: str, project: ProjectName) -> tuple[RegistryCredentials, ...]:
        """Return the stored logins for a pull. Raises ImageNotFoundError if the egress policy denies it.

        A repository that a revision already has its image from is exempt. Otherwise a service that was deployed before
        the policy existed, by a token that is limited or revoked, could not start on another node.
        """
        project = rehearsed_project(self._egress.state(), project)
        stored = await self._logins.credentials(parse_reference(image).registry, project)
        if _registry_pins(self._egress.state(), project, image):
            return stored
        if problem := await pull_problem(self._egress, project, image, next(iter(stored), None)):
            raise ImageNotFoundError(f"project {project} has no access to image {image}: {problem}", hint=ALLOW_HINT)
        return stored

    async def _fetch_pin(
        self, query: ImageQuery, credentials: RegistryCredentials | None, platform: str, guard: Guard | None
    ) -> ImagePin:
        """Also remember the last result: a plan stores no pin, and a revision may keep another for the same content."""
        reference = parse_reference(query.image)
        key, known = (query.project, reference.name), _registry_pins(self._egress.state(), query.project, query.image)
        if (last := self._resolved.get(key)) is not None:
            known[last.digest] = last
        pin = await fetch_pin(reference, credentials, platform, guard, known)
        self.remember(query, pin)
        return pin

    def remember(self, query: ImageQuery, pin: ImagePin) -> None:
        """Note what a name has referred to, so that the next query needs only a HEAD if it still does."""
        if len(self._resolved) >= PINS_KEPT:
            self._resolved.clear()
        self._resolved[query.project, parse_reference(query.image).name] = pin

    async def _query_registry(
        self, query: ImageQuery, credentials: RegistryCredentials | None, platform: str, *, depth: Depth
    ) -> ImagePin:
        engine = self.engine
        reference = parse_reference(query.image)
        guard = self._egress.for_registry(query.project, reference.registry) if query.is_confined else None
        if not platform:
            platform = await engine.movable_images.platform() if engine else DEFAULT_PLATFORM
        try:
            if depth is Depth.ACCESS:
                await check_access(reference, credentials, guard)
                return ImagePin(digest=reference.digest)
            if depth is Depth.ARCHITECTURES:
                pin = await fetch_pin(reference, credentials, platform, guard)
            else:
                pin = await self._fetch_pin(query, credentials, platform, guard)
            return pin
        except (ForbiddenError, ImageNotFoundError, NotAvailableError) as error:
            is_throttled = depth is Depth.ROUTINE and isinstance(error.__cause__, RateLimitedError)
            if engine is None or is_denial(error) or is_throttled:
                raise
            failure = error

        try:
            return await self._query_engine(engine, query, credentials, depth)
        except ImageNotFoundError as error:
            # The engine's error does not tell a refusal from an outage, but it has the better words for an outage.
            if isinstance(failure, NotAvailableError):
                raise error from failure
            raise failure from None

    async def _query_engine(
        self, engine: DockerRuntime, query: ImageQuery, credentials: RegistryCredentials | None, depth: Depth
    ) -> ImagePin:
        """Resolve a name with the engine's settings: mirrors, proxies, certificates and insecure registries."""
        image = query.image
        if query.is_confined and (problem := await self._egress.image_problem(query.project, image)):
            raise ForbiddenError(problem, hint=ALLOW_HINT)
        pin = ImagePin(digest=await engine.images.registry_digest(image, credentials))
        if depth is Depth.PULL and not await self.has(image, pin):
            with trio.move_on_after(ENGINE_PULL_S), suppress(ImageNotFoundError):
                logins = (credentials,) if credentials else ()
                await engine.images.pull(query.at(pin.digest).image, logins, lambda _: None)
        found = await engine.inventory.find(image, pin)
        if found is None:
            return pin
        found = await engine.inventory.with_settings(found)
        origin = ImageOrigin(fingerprint=found.fingerprint, version=found.version)
        return ImagePin(digest=pin.digest, volumes=found.volumes, origin=origin)
