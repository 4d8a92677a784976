"""Deploy the files of a commit that a push or a webhook has checked out on a node."""

import os
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orca.cli.parser_and_dispatch import Session
from orca.cli.services.deploy_input import load_for_cluster
from orca.cli.services.lifecycle import run_change
from orca.cli.services.service_files import FileOptions
from orca.commands.build_context import local_paths
from orca.commands.compose_adoption import with_compose_warnings
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.progress import BuildStarted, Progress, Report
from orca.commands.project_directories import Upload
from orca.errors import InvalidRequestError
from orca.model.ids import ProjectName, display_name
from orca.model.spec import MountKind
from orca.specs.file_loader import ComposeOptions
from orca.specs.local_files import check_inside

if TYPE_CHECKING:
    from orca.client import NodeClient
    from orca.commands.change_outcome import ChangeOutcome


def check_services(given: DeployInput, project: ProjectName, tree: Path) -> None:
    """Raise InvalidRequestError for services that a push to `project` may not deploy.

    These belong to another project, read files on the node, or need files from `tree` after the push has finished.
    """
    for spec in given.specs:
        if spec.project != project:
            raise InvalidRequestError(
                f"{display_name(spec.id)} belongs to project {spec.project}, but this remote deploys {project}",
                hint=f"remove the project from the file, or push to {spec.project}",
            )
    for build in given.builds:
        for path in local_paths(build):
            check_inside(path, tree)
    for spec in given.specs:
        for mount in spec.mounts:
            if mount.kind is MountKind.BIND and Path(mount.source).is_relative_to(tree):
                if not os.path.lexists(mount.source):
                    raise InvalidRequestError(
                        f"{display_name(spec.id)} mounts {Path(mount.source).relative_to(tree)}, "
                        "which is not in the commit, and which the project does not remember",
                        hint="commit it; or if it is a single file, run `orca deploy` once where it is",
                    )
                raise InvalidRequestError(
                    f"{display_name(spec.id)} mounts {Path(mount.source).relative_to(tree)} from the repository, "
                    "which is deleted after the push",
                    hint="a read-only mount ships up to 16 MiB of the commit; give others an absolute path",
                )


async def deploy_tree(session: Session, project: ProjectName, tree: Path, options: DeployOptions) -> int:
    """Deploy the working directory, which is in `tree`, and return the exit code."""

    async def change(client: "NodeClient", report: Report) -> "ChangeOutcome":
        def tell(news: Progress) -> None:
            if isinstance(news, BuildStarted) and Path(news.context).is_absolute():
                news = msgspec.structs.replace(news, context=os.path.relpath(news.context, tree))
            report(news)

        files = FileOptions(project=project, is_foreign=True, prune=options.prune, compose=ComposeOptions(fence=tree))
        loaded = await load_for_cluster(client, (".",), files, Upload())
        given = await with_compose_warnings(client, loaded.projects, loaded.given)
        check_services(given, project, tree)
        return await deploy_services(client, given, tell, options)

    return await run_change(session, change, is_deploy=True)
