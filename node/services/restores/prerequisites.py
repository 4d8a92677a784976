"""Check that the cluster still has the images and files of earlier revisions, before a restore stops anything."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass

import trio

from node.services.restores.release_choice import KEEP_RELEASE
from orca.errors import ConflictError, NotAvailableError
from orca.model.ids import BlobDigest, display_name
from orca.model.sources.bundle_labels import unwritten_mounts
from orca.model.spec.service import MountKind, ServiceSpec, blobs_of
from orca.model.volumes.storage import volumes_of


@dataclass(frozen=True, kw_only=True)
class Prerequisites:
    """Asks the nodes and the registries for what a revision needs in order to start.

    `image_problem` says why no node could get a spec's image, and `fetch_blobs` raises NotAvailableError for a blob
    that none has. `missing_paths` selects the host paths that none has.
    """

    image_problem: Callable[[ServiceSpec], Awaitable[str]]
    fetch_blobs: Callable[[Sequence[BlobDigest]], Awaitable[None]]
    missing_paths: Callable[[Sequence[str]], Awaitable[list[str]]]

    async def check(self, specs: Sequence[ServiceSpec], restored: Collection[str]) -> None:
        """Raise ConflictError with all that `specs` lack. The `restored` volumes get their files from the restore."""
        problems: list[str] = []

        async def check_service(spec: ServiceSpec) -> None:
            image_problem = await self.image_problem(spec)
            lost_files = await self._lost_files(spec)
            paths = await self.missing_paths(_needed_paths(spec, restored))
            lost_paths = [f"the host path {path}, which no live node has" for path in paths]
            for problem in filter(None, (image_problem, *lost_files, *lost_paths)):
                problems.append(f"{display_name(spec.id)} needs {problem}")

        async with trio.open_nursery() as nursery:
            for spec in specs:
                nursery.start_soon(check_service, spec)
        if problems:
            raise ConflictError(
                f"the release of that time cannot run: {'; '.join(sorted(problems))}; nothing was changed",
                hint=f"put back what is missing and try again, or {KEEP_RELEASE}",
            )

    async def _lost_files(self, spec: ServiceSpec) -> list[str]:
        """Describe the files and the module of `spec` that no node has."""
        targets = {file.content: file.target for file in spec.files}
        targets |= {mount.content: mount.target for mount in spec.mounts}

        lost = []
        for digest in blobs_of(spec):
            try:
                await self.fetch_blobs((digest,))
            except NotAvailableError:
                what = f"the file {targets[digest]}" if digest in targets else "its module"
                lost.append(f"{what}, which no live node has")
        return lost


def _needed_paths(spec: ServiceSpec, restored: Collection[str]) -> list[str]:
    """Return the host paths that `spec` cannot do without. Docker would put an empty directory in a file's place."""
    targets = {volume.mount.target for volume in volumes_of(spec) if volume.id in restored}
    targets.update(mount.target for mount in unwritten_mounts(spec))  # each node gets these from the revision
    binds = (mount for mount in spec.mounts if mount.kind is MountKind.BIND and mount.content is None)
    return [mount.source for mount in binds if (mount.read_only or mount.must_exist) and mount.target not in targets]
