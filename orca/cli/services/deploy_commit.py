"""Deploy the files of a commit that a push or a webhook has checked out on a node."""

import os
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import trio

from orca.cli.parser_and_dispatch import Session
from orca.cli.services.deploy_input import load_for_cluster
from orca.cli.services.lifecycle import run_change
from orca.cli.services.service_files import FileOptions, LoadedInput
from orca.commands.build_context import local_paths
from orca.commands.change_outcome import ChangeOutcome
from orca.commands.compose_adoption import with_compose_warnings
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.own_files import check_nothing_is_missing, digest_of_files, own_files
from orca.commands.progress import Accepted, BuildStarted, Progress, Report
from orca.commands.project_directories import Upload
from orca.errors import InvalidRequestError
from orca.git.commit_outcome import CommitOutcome
from orca.git.git_checkout import MissingContent
from orca.model.ids import ProjectName, display_name
from orca.model.spec.service import MountKind
from orca.specs.compose_options import ComposeOptions
from orca.specs.local_files import check_inside

if TYPE_CHECKING:
    from orca.client import NodeClient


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


@dataclass
class CommitDeploy:
    """Deploys the working directory, which is in `tree`, unless the files that it uses have the digest `tried_files`.

    `missing` is what the checkout lacks. The deploy fills in `outcome`.
    """

    project: ProjectName
    tree: Path
    options: DeployOptions
    missing: MissingContent
    tried_files: str | None = None
    outcome: CommitOutcome = field(default_factory=CommitOutcome)

    async def run(self, session: Session) -> int:
        """Deploy, and return the exit code."""
        return await run_change(session, self._change, is_deploy=True)

    async def _change(self, client: NodeClient, report: Report) -> ChangeOutcome:
        def tell(news: Progress) -> None:
            if isinstance(news, BuildStarted) and Path(news.context).is_absolute():
                news = msgspec.structs.replace(news, context=os.path.relpath(news.context, self.tree))
            self.outcome.is_accepted |= isinstance(news, Accepted)
            report(news)

        compose = ComposeOptions(fence=self.tree)
        files = FileOptions(project=self.project, is_foreign=True, prune=self.options.prune, compose=compose)
        loaded = await load_for_cluster(client, (".",), files, Upload())
        given = await with_compose_warnings(client, loaded.projects, loaded.given)
        check_services(given, self.project, self.tree)

        if self.tried_files is not None or self.missing.pointers or self.missing.submodules:
            await trio.to_thread.run_sync(self._inspect_files, loaded, compose.visited)
        if self.outcome.files == self.tried_files:
            return ChangeOutcome(changes=())
        return await deploy_services(client, given, tell, self.options)

    def _inspect_files(self, loaded: LoadedInput, read: Iterable[Path]) -> None:
        mounted = (Path(bind.mount.source) for bind in loaded.binds)
        inside = [path for path in mounted if path.is_relative_to(self.tree)]
        paths = own_files(read, inside, loaded.given.builds)
        check_nothing_is_missing(paths, self.missing, self.tree)
        self.outcome.files = digest_of_files(paths, self.tree)
