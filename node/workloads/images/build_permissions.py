"""Decide what a caller that is limited to projects may build. No I/O.

Image names are shared by everything on an engine. Even an unused name is not free: an image built as `postgres:17`
would be run by the next project that asks for it.
"""

from collections.abc import Iterable

from consensus.state.cluster import ClusterState
from node.api.token_limits import Reach, settings
from node.core.services.lookup import retained_specs
from orca.errors import ForbiddenError
from orca.image_build_fingerprint import BuildSource
from orca.model.ids import ProjectName
from orca.model.images.build_request import ImageBuild
from orca.model.images.pins import image_of, pin_of, without_alias
from orca.model.images.references import parse_reference

_UNLIMITED = "this requires an admin, or a deployer that is not limited to projects"


def project_of_name(image: str, projects: Iterable[ProjectName]) -> ProjectName | None:
    """Return the project that owns the name `PROJECT-…`. `shop-eu-web` belongs to `shop-eu` rather than `shop`."""
    repository = parse_reference(image).repository
    owners = (one for one in projects if repository.startswith(f"{one}-") and "/" not in repository)
    return max(owners, key=len, default=None)


def check_confined_options(build: ImageBuild) -> None:
    """Raise ForbiddenError if a confined build asks for access to the host."""
    wanted = [*settings(build, Reach.DENIED), *settings(build, Reach.KEPT)]
    if build.is_confined and wanted:
        raise ForbiddenError(
            f"permission denied: the build of {build.tag} requests host access ({', '.join(wanted)[:300]}); "
            + _UNLIMITED
        )


def check_no_downloads(project: ProjectName, source: BuildSource) -> None:
    """Raise ForbiddenError if the engine would fetch a URL, which it does from the host's network."""
    if source.downloads:
        raise ForbiddenError(
            f"permission denied: a build of project {project} has Docker fetch a URL from the host's network (ADD, or "
            f"a remote context); {_UNLIMITED}",
            hint="download it in a RUN step instead",
        )


def check_name(state: ClusterState, project: ProjectName, image: str, unclaimed: str | None) -> None:
    """Raise ForbiddenError unless `project` may build `image`.

    `unclaimed` is the fingerprint of the image that has the name now, if Orca did not give it that name for `project`.
    """
    reference, specs = parse_reference(image), list(retained_specs(state))
    users = [one for one in specs if parse_reference(without_alias(image_of(one))) == reference]
    built = {pin.fingerprint for pin in map(pin_of, users) if pin.origin is not None and pin.origin.source}
    if any(one.project != project for one in users) or (unclaimed is not None and unclaimed not in built):
        problem = "another project or the host uses that name"
    elif not built and project_of_name(image, {project, *(one.project for one in specs)}) != project:
        problem = "the name does not belong to the project"
    else:
        return
    raise ForbiddenError(
        f"permission denied: a token that is limited to project {project} cannot build {image}: {problem}",
        hint=f"remove `image` to get the default name, or use a name that starts with {project}-",
    )
