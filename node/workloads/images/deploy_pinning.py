"""Pin the images of a deploy or plan."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ServiceRecord
from node.workloads.images import pin_policy
from node.workloads.images.locate_in_cluster import ImageSearch
from node.workloads.images.peer_rpc import FindImage, ImagePeers, InspectReplica
from node.workloads.images.pin_policy import Candidate, Evidence, Previous, Verdict
from node.workloads.images.tag_resolution import ImageLookup, ImageQuery, query_of
from orca.errors import ForbiddenError, ImageNotFoundError, OrcaError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import NodeId, ProjectName, ServiceId, display_name
from orca.model.images.pins import UNBUILT, ImagePin, image_of, pin_of, short_digest, with_pin
from orca.model.images.references import parse_reference
from orca.model.images.registries import RegistryLoginRequest
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import PullPolicy, ServiceSpec, template_hash

LATE_PIN_WAIT_S: Final = 4.0
POLL_S: Final = 0.05
CONCURRENT_SERVICES_MAX: Final = 16
NeededLogins = Mapping[tuple[str, ProjectName], RegistryCredentials]
"""Credentials by registry and project."""


class ResolvedImages(NamedTuple):
    """A request with pinned specs, warnings for the user, and the logins that the other nodes need."""

    request: DeployRequest
    warnings: tuple[str, ...]
    logins: NeededLogins


@dataclass(frozen=True)
class Deployer:
    """The caller's permissions. Empty `projects` means all; `store_login` stores a login on its behalf.

    `pins` are the images that an update has chosen. They are used as they are, so they never come from a request.
    """

    projects: tuple[ProjectName, ...] = ()
    store_login: Callable[[str, RegistryLoginRequest], Awaitable[object]] | None = None
    pins: Mapping[ServiceId, ImagePin] = field(default_factory=dict)


CLUSTER: Final = Deployer()
"""The deployer of changes that the cluster initiates."""


class Resolution:
    """Resolves one request, whose specs have no pins. It stores nothing, and a plan pulls nothing.

    The cluster `is_mixed` if its nodes have different CPU architectures.
    """

    def __init__(
        self,
        replica: ReplicaDriver,
        lookup: ImageLookup,
        peers: ImagePeers,
        request: DeployRequest,
        deployer: Deployer,
        *,
        is_plan: bool,
        is_mixed: bool = False,
    ) -> None:
        self.warnings: list[str] = []
        self._replica = replica
        self._lookup = lookup
        self._peers = peers
        self._request = request
        self._deployer = deployer
        self._is_plan = is_plan
        self._is_mixed = is_mixed
        self._builds = {parse_reference(name): source for name, source in request.builds.items() if is_plan}
        self._search = ImageSearch(lookup, peers, request.logins, may_pull=not is_plan)

    async def run(self) -> DeployRequest:
        """Return the request with pinned specs. Raises ImageNotFoundError, ForbiddenError, RuntimeFailedError."""
        specs = list(self._request.specs)
        if not any(map(image_of, specs)):
            return self._request
        if problem := await self._lookup.wait_for_engine():
            self.warnings.append(f"the images on this node were not checked for changes: {problem}")
        errors: dict[int, OrcaError] = {}
        limiter = trio.CapacityLimiter(CONCURRENT_SERVICES_MAX)

        async def resolve(index: int, spec: ServiceSpec) -> None:
            try:
                async with limiter:
                    specs[index] = with_pin(spec, await self._pin(spec))
            except OrcaError as error:
                errors[index] = error

        async with trio.open_nursery() as nursery:
            for index, spec in enumerate(specs):
                if image_of(spec):
                    nursery.start_soon(resolve, index, spec)
        if errors:
            raise errors[min(errors)]
        self.warnings.sort()
        return msgspec.structs.replace(self._request, specs=tuple(specs))

    def _query(self, spec: ServiceSpec) -> ImageQuery:
        return query_of(spec, is_confined=bool(self._deployer.projects))

    def _warn(self, spec: ServiceSpec, message: str) -> None:
        self.warnings.append(f"{display_name(spec.id)}: {message}")

    async def _pin(self, spec: ServiceSpec) -> ImagePin:
        if spec.id in self._deployer.pins:
            return self._deployer.pins[spec.id]
        running = await self._await_late_pin(spec)
        inherited = self._inherited_pin(spec)
        if inherited is not None and inherited.digest:
            return inherited
        previous = pin_policy.previous_of(self._replica.state, spec)
        if parse_reference(image_of(spec)) in self._builds:
            return await self._predict_build(spec, previous.pin)
        found = await self._find(spec, previous)
        pin = await self._choose(spec, previous, found)
        if pin_policy.needs_registry_consent(self._replica.state, self._deployer.projects, image_of(spec), pin):
            pin = await self._with_consent(spec)
        if pin.digest == previous.pin.digest and any(one and not pin_policy.is_same_image(one, pin) for one in running):
            self._warn(
                spec,
                f"some replicas predate pinning and run an image other than {short_digest(pin.digest)}; `orca "
                f"restart {display_name(spec.id)}` replaces them",
            )
        if pin.origin is None and (record := self._replica.state.services.get(spec.id)):
            # Until a replica shows what the new image declares, its predecessor's data must stay attached.
            pin = msgspec.structs.replace(pin, volumes=pin_of(record.spec).volumes)
        return await self._complete_architectures(spec, pin, found)

    def _inherited_pin(self, spec: ServiceSpec) -> ImagePin | None:
        """Return the pin that `spec` keeps. A new service of a preview keeps that of its source."""
        state = self._replica.state
        request = self._request
        source = None if request.copy is None else request.copy.source
        if request.keep_images and source is not None and spec.id not in state.services:
            spec = msgspec.structs.replace(spec, project=source)
        return pin_policy.inherited_pin(state, spec, keep_images=request.keep_images)

    async def _complete_architectures(self, spec: ServiceSpec, pin: ImagePin, found: Candidate | None) -> ImagePin:
        """Add the architectures to a pin from an earlier release, or of an image that the user has pulled.

        That can count against a registry's pull limit, so it is done only where it affects placement.
        """
        if pin.origin is None or pin.architectures or self._is_plan or not self._is_mixed:
            return pin
        if not pin.is_local:
            return pin.with_architectures(await self._search.architectures(self._query(spec), pin.digest))
        if found is not None and found.pin.digest == pin.digest:
            return pin.with_architectures(found.pin.architectures)
        return pin

    async def _find(self, spec: ServiceSpec, previous: Previous) -> Candidate | None:
        query = self._query(spec)
        found = await self._search.find(query, previous, self._request.ticket)
        if found is not None:
            return found
        problem = self._search.problems.get(query, "no node has it")
        reference, record = parse_reference(query.image), self._replica.state.services.get(spec.id)
        is_running = previous.pin.digest or (
            record is not None and record.rollout.healthy and pin_policy.names_same_image(record.spec, query.image)
        )
        if query.pull is PullPolicy.ALWAYS and is_running and not reference.digest:
            message = f"cannot check whether image {query.image} has changed: {problem}"
            if not self._is_plan:
                raise ImageNotFoundError(
                    f"{display_name(spec.id)}: {message}; nothing was changed",
                    hint=(
                        f'check the registry and `orca registry login {reference.registry}`, or set pull = "missing" '
                        "to keep the current image"
                    ),
                )
            self._warn(spec, f"{message}; a deploy would fail")
        elif not previous.pin.digest:
            self._warn(spec, f"cannot resolve image {query.image} ({problem}); it is pinned once a replica runs")
        return None

    async def _choose(self, spec: ServiceSpec, previous: Previous, found: Candidate | None) -> ImagePin:
        if found is None:
            if not previous.pin.is_local or await self._is_available(spec, previous.pin):
                return previous.pin
            may_pull = self._query(spec).pull is not PullPolicy.NEVER
            return self._replace_lost(
                spec, previous.pin, await self._search.in_registry(self._query(spec)) if may_pull else None
            )
        is_only_platform = not self._is_mixed and self._lookup.engine is not None
        verdict = pin_policy.compare(previous, found, is_only_platform=is_only_platform)
        if verdict is Verdict.SAME:
            is_better = found.evidence is Evidence.BUILD or not previous.pin.fingerprint
            if not is_better:
                return previous.pin
            pin = msgspec.structs.replace(found.pin, digest=previous.pin.digest)
            # The architectures belong to the digest, which may name a manifest list.
            return pin if found.pin.digest == pin.digest else pin.with_architectures(previous.pin.architectures)
        if verdict is Verdict.NEWER:
            return self._unless_refused(spec, previous.pin, found.pin)
        if verdict is Verdict.REBUILT:
            return previous.pin if await self._is_available(spec, previous.pin) else found.pin
        if previous.pin.is_local and not await self._is_available(spec, previous.pin):
            return self._replace_lost(spec, previous.pin, found)
        self._warn(
            spec,
            f"keeping the pinned image {short_digest(previous.pin.digest)}; on this node {image_of(spec)} is "
            f"{short_digest(found.pin.digest)}, which is not newer. To run that image, deploy it under a new tag",
        )
        return previous.pin

    def _unless_refused(self, spec: ServiceSpec, previous: ImagePin, newer: ImagePin) -> ImagePin:
        """Return `newer`, or `previous` if the project's updates have refused that image."""
        followed = self._replica.state.followed.get(spec.project)
        refusal = "" if followed is None or spec.updates is None else followed.refusal(newer)
        if not refusal or not previous.digest or newer.is_local:
            return newer
        self._warn(
            spec,
            f"keeping the image {short_digest(previous.digest)}, because the newer one is refused: {refusal}. To "
            f"insist, run `orca updates apply {spec.project} --retry`, or deploy {image_of(spec)}@{newer.digest}",
        )
        return previous

    def _replace_lost(self, spec: ServiceSpec, lost: ImagePin, found: Candidate | None) -> ImagePin:
        remedy = f"using {short_digest(found.pin.digest)}" if found else f"build or load {image_of(spec)}, then deploy"
        self._warn(spec, f"no live node has the pinned image {short_digest(lost.digest)}; {remedy}")
        return found.pin if found else lost

    async def _is_available(self, spec: ServiceSpec, pin: ImagePin) -> bool:
        if await self._lookup.has(image_of(spec), pin):
            return True
        return bool(await self._peers.ask(self._peers.others(), FindImage(image=image_of(spec), pin=pin)))

    async def _predict_build(self, spec: ServiceSpec, previous: ImagePin) -> ImagePin:
        origin = previous.origin
        is_unchanged = (
            origin is not None
            and origin.source != ""
            and origin.source == self._builds[parse_reference(image_of(spec))]
            and not await self._lookup.has_other_bases(origin)
            and await self._is_available(spec, previous)
        )
        return previous if is_unchanged else ImagePin(digest=UNBUILT, volumes=previous.volumes)

    async def _with_consent(self, spec: ServiceSpec) -> ImagePin:
        query = self._query(spec)
        found = None if pin_policy.is_image_id(query.image) else await self._search.in_registry(query)
        if found is None:
            raise ForbiddenError(
                f"{display_name(spec.id)}: project {spec.project} has no access to image {query.image}",
                hint=f"name an image in a registry, and run `orca registry login REGISTRY --project {spec.project}`",
            )
        return found.pin

    async def _running_images(self, record: ServiceRecord) -> list[ImagePin | None]:
        """Return the image of one replica on each node; None where it is unknown."""
        placed = {
            one.node: one.id
            for one in self._replica.state.allocations_of(record.id)
            if one.desired is DesiredStatus.RUNNING and one.template == record.current.template
        }
        alive, images = {self._peers.node, *self._peers.others()}, list[ImagePin | None]()

        async def inspect(node: NodeId) -> None:
            found = await self._peers.ask({node} & alive, InspectReplica(allocation=placed[node]))
            images.append(found[0].pin if found else None)

        async with trio.open_nursery() as nursery:
            for node in placed:
                nursery.start_soon(inspect, node)
        return images

    async def _await_late_pin(self, spec: ServiceSpec) -> list[ImagePin | None]:
        """Return the images of replicas that were started without a pin, once their revision has one.

        Without the wait, a deploy right after an upgrade would replace them.
        """
        record = self._replica.state.services.get(spec.id)
        if record is None or (
            pin_of(record.spec).digest and record.current.template.startswith(template_hash(record.spec))
        ):
            return []
        running = await self._running_images(record)
        with trio.move_on_after(LATE_PIN_WAIT_S if any(running) else 0):
            while not pin_of(self._replica.state.services.get(spec.id, record).spec).digest:  # noqa: ASYNC110
                await trio.sleep(POLL_S)
        return running

    @property
    def logins(self) -> NeededLogins:
        """The logins without which an image could not be pulled, as far as the deployer may pass them on."""
        # A token that is limited to projects may pass on its own login, but not that of the node's user.
        return {
            (registry, project): credentials
            for (registry, project), credentials in self._search.logins.items()
            if not self._deployer.projects or credentials == self._request.logins.get(registry)
        }


async def store_logins(logins: NeededLogins, deployer: Deployer) -> list[str]:
    """Store `logins` in the cluster on behalf of `deployer`, and return warnings about that."""
    if deployer.store_login is None:
        return []
    warnings = []
    for (registry, project), credentials in sorted(logins.items()):
        request = RegistryLoginRequest(credentials=credentials, project=project, verify=False)
        await deployer.store_login(registry, request)
        warnings.append(
            f"stored the Docker login for {registry} in the cluster, so that every node can pull the images "
            f"of project {project}; `orca registry logout {registry} --project {project}` removes it"
        )
    return warnings
