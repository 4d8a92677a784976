"""Load service files in the context of what the cluster already runs."""

import posixpath
from collections.abc import Collection, Mapping, Sequence
from functools import cache, partial
from pathlib import Path

import trio
from msgspec.structs import replace

from orca.cli.services.checkouts import checkout_at
from orca.cli.services.deploy_variables import StoredVariables
from orca.cli.services.service_files import FileOptions, LoadedInput, fence_of, load_input, with_shipped_binds
from orca.cli.services.unstored_variables import check_nothing_is_reset
from orca.client import NodeClient
from orca.commands.bind_choice import BindChooser
from orca.commands.deploy import DeployInput
from orca.commands.project_directories import LocalSources, Upload, with_project_directories
from orca.errors import ConflictError, InvalidSpecError, OrcaError
from orca.git.tracked_files import TrackedFiles
from orca.model.ids import ProjectName, ServiceId, display_name, split_service_id
from orca.model.spec.ingress import IngressSpec
from orca.model.volumes.storage import volumes_of
from orca.specs.budget import Budget
from orca.specs.compose_project_name import NAME_VARIABLE
from orca.specs.error_collector import is_over_budget
from orca.specs.unread_files import read_service_names

# Reading stdin or a pipe can block forever; Ctrl-C must not wait for it.
_in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True)


async def load_for_cluster(
    client: NodeClient, paths: Sequence[str], options: FileOptions, upload: Upload | None = None
) -> LoadedInput:
    """Load service files with the variables and the directories that their projects have.

    Without `upload`, relative binds keep their local paths.
    """
    stored = StoredVariables(client, options.forget)
    in_checkout = TrackedFiles()
    checkouts = cache(partial(checkout_at, tracked=in_checkout))
    compose = replace(options.compose, stored_of=stored.of, checkout_at=checkouts)
    options = replace(options, compose=compose)
    unshipped = await _load_as_deployed(client, paths, options)

    fence = fence_of(paths, options)
    service_files = () if options.is_foreign else unshipped.service_files
    tracked = TrackedFiles(fence) if options.is_foreign else in_checkout
    is_new_preview = upload is not None and upload.data_from is not None
    chooser = BindChooser(unshipped.given.specs, service_files, tracked, is_new_preview, is_adoption=upload is None)
    choice = await chooser.choose(client, unshipped.binds)
    loaded = await _in_thread(with_shipped_binds, unshipped, choice, fence)

    given = stored.complete(loaded)
    env_files = {Path(posixpath.normpath(f"{own.base}/{key}")) for _, own in loaded.variables for key in own.defined}
    if given.builds and not options.is_foreign:  # a commit has only tracked files
        given = await _in_thread(_without_env_files, given, in_checkout, env_files)
    if upload is not None:
        sources = LocalSources(service_files, tracked, env_files, choice)
        given = await with_project_directories(client, given, loaded.binds, sources, upload)

    async def load_with(variables: Mapping[str, str]) -> LoadedInput:
        return await _load(client, paths, replace(options, environment={**options.environment, **variables}))

    if options.is_foreign and options.project is not None:
        from_git = stored.replies[options.project].from_git
        await check_nothing_is_reset(client, options.project, from_git, unshipped, given.specs, load_with)
    return await _with_kept_services(client, replace(loaded, given=given), options, fence)


def _without_env_files(given: DeployInput, tracked: TrackedFiles, env_files: Collection[Path]) -> DeployInput:
    from orca.commands.env_files_in_builds import without_env_files

    results = [without_env_files(build, tracked, env_files) for build in given.builds]
    warnings = (warning for _, warning in results if warning)
    return replace(given, builds=tuple(build for build, _ in results), warnings=(*given.warnings, *warnings))


async def _with_kept_services(
    client: NodeClient, loaded: LoadedInput, options: FileOptions, fence: Path | None
) -> LoadedInput:
    """Decide which deployed services `options.prune` must keep."""
    if not options.prune or not (loaded.unread or loaded.disabled):
        return loaded
    given = loaded.given
    projects, named = {one.project for one in given.specs}, {one.id for one in given.specs}
    others = [one.id for one in (await client.services()).services if one.project in projects and one.id not in named]
    reasons = await _in_thread(_reasons_to_keep, others, loaded, options, fence) if others else {}
    warnings = (
        f"{display_name(one)} is not pruned: {reason}; to remove it, run `orca rm {display_name(one)}`"
        for one, reason in reasons.items()
    )
    return replace(loaded, given=replace(given, keep=tuple(reasons), warnings=(*given.warnings, *warnings)))


def _reasons_to_keep(
    services: Sequence[ServiceId], loaded: LoadedInput, options: FileOptions, fence: Path | None
) -> dict[ServiceId, str]:
    """Return those of `services` that are missing from the deploy only because their definition was passed over."""
    reasons = {one: "none of its profiles is active" for one in services if one in loaded.disabled}
    is_renamed = bool(options.compose.name or options.environment.get(NAME_VARIABLE))
    is_renamed |= any(one.former != one.project for one in loaded.projects if one.former)
    budget = Budget()
    for file in loaded.unread:
        found = read_service_names(file, fence, budget)
        reason = f"it is defined in {file}, which is not part of this deploy"
        if found.names is None:
            reason = f"it may be defined in {file}, which cannot be read"
        reasons |= {
            one: reason for one in services if one not in reasons and found.may_define(one, is_renamed=is_renamed)
        }
    return reasons


async def _load_as_deployed(client: NodeClient, paths: Sequence[str], options: FileOptions) -> LoadedInput:
    """Load service files. A project that is deployed under its former name keeps that name, and so its volumes.

    Raises ConflictError if the new name was given for this command, and may be meant for a second instance.
    """
    loaded = await _load(client, paths, options)
    kept = await _deployed_as(client, loaded)
    if not kept:
        return loaded
    if options.compose_files or "-" in paths or options.environment.keys() & {NAME_VARIABLE, "COMPOSE_FILE"}:
        new, former = next(iter(kept.items()))
        raise ConflictError(
            f"these services are deployed as project {former}; as {new} they would start with empty volumes",
            hint=f"use `-p {former}` to change the deployed project, or `-p {new}` to create a second one",
        )
    loaded = await _load(client, paths, replace(options, compose=replace(options.compose, kept=kept)))
    warnings = (
        f"Compose names this project {new}, but it stays {former}, which is deployed and has its volumes; "
        f"use `-p {new}` to create a second project"
        for new, former in kept.items()
    )
    return replace(loaded, given=replace(loaded.given, warnings=(*loaded.given.warnings, *warnings)))


async def _deployed_as(client: NodeClient, loaded: LoadedInput) -> dict[ProjectName, ProjectName]:
    """Map each project that exists only under its former name to that name."""
    renamed = {one.project: one.former for one in loaded.projects if one.former and one.former != one.project}
    if not renamed:
        return {}
    deployed = {split_service_id(one.id) for one in (await client.services()).services}
    kept = {}
    for new, former in renamed.items():
        specs = [spec for spec in loaded.given.specs if spec.project == new]
        if any(project == new for project, _ in deployed) or await _volumes_in(client, new):
            continue
        wanted = {one.name for spec in specs for one in volumes_of(spec) if not one.path}
        if any((former, spec.name) in deployed for spec in specs) or wanted & await _volumes_in(client, former):
            kept[new] = former
    return kept


async def _volumes_in(client: NodeClient, project: ProjectName) -> set[str]:
    """Return the volumes that Orca knows, which outlive their services; none if the node or token cannot tell."""
    try:
        return set((await client.about_compose.project(project, project)).known)
    except OrcaError:
        return set()


async def _load(client: NodeClient, paths: Sequence[str], options: FileOptions) -> LoadedInput:
    """Fetch the deployed services only if the files are invalid on their own."""
    try:
        return await _in_thread(load_input, paths, options)
    except InvalidSpecError as error:
        problem = error
    is_piped = "-" in (*paths, *options.compose_files)  # stdin can be read only once
    if options.prune or is_piped or is_over_budget(problem):
        raise problem
    try:
        services = (await client.services()).services
        existing = [(await client.service(service.id)).spec for service in services]
    except OrcaError:
        raise problem from None  # without a node, the validation error is more useful

    # Only the node can tell whether a port or a route is taken, because a preview does not keep those of its file.
    dependencies = [replace(spec, ports=(), routes=(), ingress=IngressSpec()) for spec in existing]
    return await _in_thread(load_input, paths, options, dependencies)
