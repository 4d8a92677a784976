"""`orca plan`: preview a deploy."""

from collections.abc import Sequence

import trio
from msgspec.structs import replace

from orca.client import NodeClient
from orca.commands.build_requests import bases_of, in_build_order
from orca.commands.build_upload import source_digest
from orca.commands.deploy import DeployInput, DeployOptions, deploy_request
from orca.commands.progress import Report, SpecWarning
from orca.errors import InvalidRequestError
from orca.image_build_fingerprint import chained_digest
from orca.model.deploys.plans import FailoverPlan, PlanReply
from orca.model.deploys.requests import ChangeAction
from orca.model.images.references import ImageReference, parse_reference
from orca.model.previews import CopyRequest
from orca.model.volumes.views import VolumeView


async def plan_services(
    client: NodeClient, given: DeployInput, report: Report, *, prune: bool = False, copy: CopyRequest | None = None
) -> PlanReply:
    """Return the node's plan for `given`, without changing or building anything.

    Raises InvalidRequestError for empty input. API errors propagate.
    """
    if not given.specs:
        raise InvalidRequestError("no services to plan", hint="a service file needs at least one [[service]]")
    for warning in given.warnings:
        report(SpecWarning(text=warning))
    builds: dict[str, str] = {}
    planned: dict[ImageReference, str] = {}
    for build in await trio.to_thread.run_sync(in_build_order, given.builds):
        bases = map(parse_reference, await trio.to_thread.run_sync(bases_of, build))
        try:
            digest = chained_digest(await source_digest(build), [planned[one] for one in bases if one in planned])
            builds[build.image] = digest
            planned |= dict.fromkeys(map(parse_reference, (build.image, *build.options.tags)), digest)
        except InvalidRequestError as error:
            builds[build.image] = "unreadable"
            report(SpecWarning(text=f"image {build.image} could not be built: {error.message}"))
    request = deploy_request(given, DeployOptions(prune=prune, copy=copy))
    reply = await client.plan(replace(request, has_secret_values=True, builds=builds, variables={}))
    reply = replace(reply, harms=(*given.harms, *reply.harms))
    for warning in reply.warnings:
        report(SpecWarning(text=warning))
    if any(plan.entering or plan.leaving for plan in reply.failover):
        volumes = (await client.about_volumes.list(has_sizes=True)).volumes
        return replace(reply, failover=tuple(with_sizes(plan, volumes) for plan in reply.failover))
    return reply


def with_sizes(plan: FailoverPlan, volumes: Sequence[VolumeView]) -> FailoverPlan:
    """Add the size of the volumes that move. One that is on no node is new, unless it is a path on the host."""
    moving = [volume for volume in volumes if volume.id in (plan.entering or plan.leaving)]
    sizes = {volume.id: [one.size_bytes for one in volume.locations if one.size_bytes is not None] for volume in moving}
    unmeasured = (volume.id for volume in moving if not sizes[volume.id] and (volume.locations or volume.path))
    return replace(
        plan, needed_bytes=sum(max(found, default=0) for found in sizes.values()), unmeasured=tuple(unmeasured)
    )


def has_changes(reply: PlanReply) -> bool:
    """Return whether the deploy would change anything."""
    return any(plan.action is not ChangeAction.NOTHING for plan in reply.services)
