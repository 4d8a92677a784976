"""Ask the registries what the tags of a project refer to, and record the answers."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

import trio

from consensus.state.commands.following import RecordTags
from consensus.state.queries.updates.following import current_tag, followed_specs
from consensus.state.records.following import FollowedProject, TagRecord
from node.core.state.proposer import Proposer
from node.services.updates.following import policy
from node.workloads.images.pin_policy import is_same_image
from node.workloads.images.tag_resolution import DEFAULT_PLATFORM, Depth, ImageLookup, is_outage, query_of
from orca.errors import ImageNotFoundError, NotAvailableError, OrcaError
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.images.pins import ImagePin, image_of, pin_of
from orca.model.images.references import parse_reference
from orca.model.nodes.architectures import image_architecture
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

CHECK_S: Final = 300.0
"""An image has to be pulled if only the engine can reach its registry."""
PROBLEM_CHARACTERS_MAX: Final = 300


@dataclass(frozen=True)
class TagChecker:
    """Uses the project's logins and egress policy, on any node."""

    proposer: Proposer
    lookup: ImageLookup
    nodes: Callable[[], Mapping[NodeId, NodeFacts]]

    async def check(self, project: ProjectName, *, is_requested: bool = False) -> None:
        """Check each tag of a followed project once. Raises OrcaError if the results cannot be stored."""
        followed = self.proposer.state.followed[project]
        by_image: dict[str, list[ServiceSpec]] = {}
        for spec in followed_specs(self.proposer.state, project):
            by_image.setdefault(parse_reference(image_of(spec)).name, []).append(spec)

        tags = {}
        for specs in by_image.values():
            tags.update(await self._check_image(followed, specs))
        at_ms = self.proposer.clock.wall()
        await self.proposer.commit(RecordTags(at_ms=at_ms, project=project, tags=tags, is_requested=is_requested))

    async def _check_image(self, followed: FollowedProject, specs: list[ServiceSpec]) -> dict[ServiceId, TagRecord]:
        now_ms = self.proposer.clock.wall()
        problem = f"the image could not be fetched within {CHECK_S:g} s"
        is_refusal = False
        try:
            with trio.move_on_after(CHECK_S):
                latest = await self._resolve(specs[0], followed.tags.get(specs[0].id))
                return {spec.id: await self._compare(followed, spec, latest, now_ms) for spec in specs}
        except OrcaError as error:
            problem = error.message[:PROBLEM_CHARACTERS_MAX]
            is_refusal = not is_outage(error)

        tags = {}
        for spec in specs:
            if is_refusal and policy.is_unconfirmed(spec, current_tag(self.proposer.state, spec)):
                tags[spec.id] = policy.unconfirmed_image(spec, problem, now_ms)
            else:
                tags[spec.id] = policy.failed_check(self.proposer.state, spec, problem, now_ms)
        return tags

    async def _compare(
        self, followed: FollowedProject, spec: ServiceSpec, latest: ImagePin, now_ms: WallMs
    ) -> TagRecord:
        """Return the record of a service whose tag refers to `latest`."""
        running = pin_of(spec)
        earlier = current_tag(self.proposer.state, spec)
        if policy.is_unconfirmed(spec, earlier) and not is_same_image(running, latest):
            # A loaded image must not be replaced by a stranger's that happens to have its name.
            described = await self.lookup.pinned(query_of(spec), running)
            if described is None or described.is_local:
                return policy.unconfirmed_image(spec, "the tag refers to another one", now_ms)

        is_new = await self._is_new(spec, latest)
        version = await self._running_version(spec, earlier) if is_new and latest.version else ""
        return policy.passed_check(followed, spec, latest, now_ms, is_new=is_new, running_version=version)

    async def _running_version(self, spec: ServiceSpec, earlier: TagRecord | None) -> str:
        """Return the version of the present image. The pin lacks it if an earlier release or the engine has made it."""
        running = pin_of(spec)
        if running.version:
            return running.version
        if earlier is not None and earlier.new is not None and earlier.new.pin.version:
            return earlier.new.running_version

        query = query_of(spec)
        described = await self.lookup.pinned(query, running)
        if described is not None and described.version:
            return described.version
        try:
            return (await self.lookup.registry(query.at(running.digest), depth=Depth.ARCHITECTURES)).pin.version
        except ImageNotFoundError as error:
            if is_outage(error):
                raise
            return ""  # a registry may delete a digest that has lost its tag

    async def _resolve(self, spec: ServiceSpec, earlier: TagRecord | None) -> ImagePin:
        """Return the image that the tag refers to, with the volumes that it declares."""
        query = query_of(spec)
        known = {pin_of(spec).digest: pin_of(spec)}
        if earlier is not None and earlier.latest is not None and earlier.image == query.image:
            known[earlier.latest.digest] = earlier.latest
            self.lookup.remember(query, earlier.latest)
        latest = (await self.lookup.registry(query, depth=Depth.ROUTINE, platform=self._platforms()[0])).pin
        if latest.origin is not None:
            return latest

        # The engine has answered in place of the registry, and it describes only the images that it has.
        if latest.digest in known:
            return known[latest.digest]
        exact = query.at(latest.digest)
        if (engine := self.lookup.engine) is not None:
            logins = await self.lookup.authorize_pull(exact.image, spec.project)
            await engine.images.pull(exact.image, logins, lambda _: None)
        latest = (await self.lookup.registry(exact)).pin
        if latest.origin is None:
            raise NotAvailableError("the tag has moved, but its new image could not be read")
        return latest

    async def _is_new(self, spec: ServiceSpec, latest: ImagePin) -> bool:
        """Return whether `latest` differs from the present image on a platform that the cluster has."""
        running = pin_of(spec)
        platforms = self._platforms()
        if latest.digest == running.digest or running.is_local or (len(platforms) == 1 and running.fingerprint):
            return not is_same_image(running, latest)

        earlier = current_tag(self.proposer.state, spec)
        if earlier is not None and earlier.latest is not None and earlier.latest.digest == latest.digest:
            return earlier.new is not None

        # A pin describes only one platform, so both images have to be read for each.
        query = query_of(spec)
        for platform in platforms:
            try:
                old = await self.lookup.registry(query.at(running.digest), depth=Depth.ARCHITECTURES, platform=platform)
            except ImageNotFoundError:
                return True
            new = await self.lookup.registry(query.at(latest.digest), depth=Depth.ARCHITECTURES, platform=platform)
            if not is_same_image(old.pin, new.pin):
                return True
        return False

    def _platforms(self) -> list[str]:
        machines = [facts.architecture for facts in self.nodes().values() if not facts.is_witness]
        return sorted({f"linux/{image_architecture(machine)}" for machine in machines}) or [DEFAULT_PLATFORM]
