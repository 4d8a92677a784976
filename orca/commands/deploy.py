"""`orca deploy`: submit specs and wait until they are healthy."""

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Final

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.build_requests import in_build_order, request_of
from orca.commands.build_upload import archive_chunks, missing_entries
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.consent import Consent
from orca.commands.preview_waiter import wait_for_previews
from orca.commands.progress import BlobUploaded, BuildLine, BuildStarted, Report, SpecWarning
from orca.commands.protection_waiter import wait_for_protection
from orca.commands.rollout_tracker import goals_of
from orca.commands.rollout_waiter import WaitOutcome
from orca.commands.spooled_blob import SpooledBlob
from orca.commands.undone_release import Confirm, deploy_risks
from orca.commands.update_waiter import wait_for_update
from orca.errors import ConsentRequiredError, InvalidRequestError, InvalidSpecError, OrcaError, Problem
from orca.model.deploys.harm import Harm
from orca.model.deploys.requests import ChangeReply, DeployRequest
from orca.model.ids import BlobDigest, ProjectName, SecretId, ServiceId
from orca.model.images.build import BuildSpec
from orca.model.images.pins import UNBUILT
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.previews import CopyRequest
from orca.model.sources.directories import Seed
from orca.model.sources.variables import ProjectVariables
from orca.model.spec.service import ServiceSpec
from orca.model.updates.progress import RehearsalRequest

BUILD_LINES_KEPT: Final = 15


class DeployInput(msgspec.Struct, frozen=True, kw_only=True):
    """Input of one deploy: specs, blobs by digest, secrets to set and images to build."""

    specs: tuple[ServiceSpec, ...]
    blobs: dict[BlobDigest, bytes] = {}
    archives: dict[BlobDigest, SpooledBlob] = {}
    """The blobs with the files of the project's directories, which may be large."""
    secrets: dict[SecretId, bytes] = {}
    builds: tuple[BuildSpec, ...] = ()
    warnings: tuple[str, ...] = ()
    logins: dict[str, RegistryCredentials] = {}
    keep: tuple[ServiceId, ...] = ()
    """Deployed services that are not pruned."""
    credentials: tuple[str, ...] = ()
    variables: dict[ProjectName, ProjectVariables] = {}
    seeds: dict[str, Seed] = {}
    harms: tuple[Harm, ...] = ()
    """What the client has found to need consent. The node finds the rest."""


class DeployOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Deploy options. `timeout_s` limits only the client's wait; each spec has its own deadline.

    `lock` is the ID of the held deploy lock. For `keep_images`, see `DeployRequest`. `before_submit` runs after the
    uploads and builds, and may return another ticket. Without a `ticket`, the deploy starts with its uploads.
    `confirm` gets the warnings if the deploy brings back code that a restore has undone, and may raise to prevent it.
    With `rehearsal`, the deploy is an update, and raises an error unless that is applied.
    Without `consent`, a deploy that does harm raises ConsentRequiredError.
    """

    prune: bool = False
    note: str = ""
    is_detached: bool = False
    timeout_s: float | None = None
    lock: str = ""
    keep_images: bool = False
    before_submit: Callable[[], Awaitable[int | None]] | None = None
    ticket: int | None = None
    copy: CopyRequest | None = None
    confirm: Confirm | None = None
    rehearsal: RehearsalRequest | None = None
    consent: Consent | None = None


def join_inputs(inputs: Sequence[DeployInput]) -> DeployInput:
    """Merge several files into one atomic deploy. Raises InvalidSpecError if two define the same service."""
    specs: dict[ServiceId, ServiceSpec] = {}
    problems = []
    for spec in (spec for one in inputs for spec in one.specs):
        if spec.id in specs:
            problems.append(Problem(message=f"service {spec.id} is defined twice", allowed="each service in one file"))
        specs[spec.id] = spec
    if problems:
        raise InvalidSpecError("the files conflict", problems=tuple(problems))
    return DeployInput(
        specs=tuple(specs.values()),
        blobs={digest: content for one in inputs for digest, content in one.blobs.items()},
        secrets={name: value for one in inputs for name, value in one.secrets.items()},
        builds=tuple(build for one in inputs for build in one.builds),
        warnings=tuple(warning for one in inputs for warning in one.warnings),
        logins={registry: login for one in inputs for registry, login in one.logins.items()},
        credentials=tuple(value for given in inputs for value in given.credentials),
    )


async def deploy_services(
    client: NodeClient, given: DeployInput, report: Report, options: DeployOptions | None = None
) -> ChangeOutcome:
    """Upload missing blobs, build images, submit the specs and wait for the rollouts.

    A failed rollout is reported in the outcome. Errors are raised before any service changes: InvalidRequestError for
    empty input or an unreadable build context, API errors (InvalidSpecError, ConflictError), and build errors.
    """
    options = options or DeployOptions()
    if not given.specs:
        raise InvalidRequestError("no services to deploy", hint="a service file needs at least one [[service]]")
    for warning in given.warnings:
        report(SpecWarning(text=warning))
    ticket = await client.begin_deploy() if options.ticket is None else options.ticket
    request = deploy_request(given, options, ticket)
    consent = options.consent or Consent()
    if given.harms or options.before_submit is not None:
        # The node finds its harms when it gets the specs. By then, files have been sent or containers stopped.
        unbuilt = dict.fromkeys((build.image for build in given.builds), UNBUILT)
        plan = await client.plan(msgspec.structs.replace(request, builds=unbuilt, variables={}))
        await consent.obtain([harm.text for harm in (*given.harms, *plan.harms)], report)

    await upload_blobs(client, {**given.blobs, **given.archives}, report)
    builds = await trio.to_thread.run_sync(in_build_order, given.builds)
    for image, count in Counter(parse_reference(build.image).name for build in builds).items():
        if count > 1:
            report(SpecWarning(text=f"{count} different builds are named {image}; all its services run the last one"))
    for build in builds:
        await _build(client, build, given.logins, ticket, report)
    if options.confirm is not None and (risks := await deploy_risks(client, request)):
        await options.confirm(risks)
    if options.before_submit is not None and (renewed := await options.before_submit()) is not None:
        request = msgspec.structs.replace(request, ticket=renewed)
    reply = await _submit(client, request, consent, report)
    for warning in reply.warnings:
        report(SpecWarning(text=warning))
    return await _follow(client, given, reply, report, options)


def deploy_request(given: DeployInput, options: DeployOptions, ticket: int = 0) -> DeployRequest:
    """Return the request that deploys `given`. A plan starts from the same one."""
    return DeployRequest(
        specs=given.specs,
        prune=options.prune,
        keep=given.keep,
        note=options.note,
        secrets=given.secrets,
        lock=options.lock,
        logins=given.logins,
        keep_images=options.keep_images,
        ticket=ticket,
        credentials=given.credentials,
        variables=given.variables,
        seeds=given.seeds,
        copy=options.copy,
        rehearsal=options.rehearsal,
    )


async def _submit(client: NodeClient, request: DeployRequest, consent: Consent, report: Report) -> ChangeReply:
    """Deploy `request`. If the node finds harm, get consent for it and deploy that very plan."""
    try:
        return await client.deploy(request)
    except ConsentRequiredError as refusal:
        harms, plan = [problem.message for problem in refusal.problems], refusal.plan
    await consent.obtain(harms, report)
    return await client.deploy(msgspec.structs.replace(request, plan=plan))


async def _follow(
    client: NodeClient, given: DeployInput, reply: ChangeReply, report: Report, options: DeployOptions
) -> ChangeOutcome:
    if reply.update is not None and options.is_detached:
        return ChangeOutcome(changes=(), update=reply.update)
    if reply.update is not None:
        update = await wait_for_update(client, reply.update, report, options.timeout_s)
        return ChangeOutcome(changes=(), wait=WaitOutcome(), update=update)

    previews = reply.project_copies
    if not options.is_detached:
        previews = await wait_for_previews(client, previews, report, options.timeout_s)
    outcome = await finish(
        client,
        reply.changes,
        goals_of(reply.changes, reply.observation.state_revision),
        report,
        is_detached=options.is_detached,
        timeout_s=options.timeout_s,
    )
    outcome = msgspec.structs.replace(outcome, project_copies=previews)
    projects = {spec.project for spec in given.specs if spec.failover is not None}
    projects -= {preview.project for preview in previews}
    if not projects or outcome.wait is None or outcome.wait.failures:
        return outcome
    views = await wait_for_protection(client, projects, reply.observation.state_revision, report, options.timeout_s)
    return msgspec.structs.replace(outcome, failover=views)


async def upload_blobs(client: NodeClient, blobs: Mapping[BlobDigest, bytes | SpooledBlob], report: Report) -> None:
    """Upload the blobs that the node does not have."""
    for digest, content in blobs.items():
        is_new = not await client.has_blob(digest)
        if is_new and isinstance(content, bytes):
            await client.put_blob(digest, content)
        elif is_new and isinstance(content, SpooledBlob):
            async with aclosing(content.chunks()) as chunks:
                await client.stream_blob(digest, chunks)
        report(BlobUploaded(digest=digest, bytes_total=len(content), is_new=is_new))


async def _build(
    client: NodeClient, build: BuildSpec, logins: dict[str, RegistryCredentials], ticket: int, report: Report
) -> None:
    report(BuildStarted(tag=build.image, context=build.context))
    request = msgspec.structs.replace(await trio.to_thread.run_sync(request_of, build), logins=logins, ticket=ticket)
    request, entries = await missing_entries(client, build, request)
    last: list[str] = []
    try:
        async with aclosing(archive_chunks(entries)) as tar, client.build(tar, request) as lines:
            async for line in lines:
                last = [*last[1 - BUILD_LINES_KEPT :], line]
                report(BuildLine(tag=build.image, text=line))
    except OrcaError as error:
        if not error.problems and last:
            error.problems = tuple(Problem(message=line, key=build.image) for line in last if line.strip())
        raise
