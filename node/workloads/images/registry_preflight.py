"""Check a pull before the engine makes it for a project. The engine's own connections cannot be guarded."""

import re
from collections.abc import Iterable
from typing import Final

from node.core.network.egress import Egress
from node.workloads.images.registry_manifest_client import check_access, is_denial
from orca.errors import ForbiddenError, OrcaError
from orca.model.ids import ProjectName
from orca.model.images.references import parse_reference
from orca.model.images.registry_credentials import RegistryCredentials

_PLAIN_COMPONENT: Final = re.compile(r"[\w.:@\[\]-]+", re.ASCII)


def check_plain_names(images: Iterable[str]) -> None:
    """Raise ForbiddenError for an image whose registry depends on quoting or expansion that only the engine does."""
    for image in images:
        if not _PLAIN_COMPONENT.fullmatch(image.partition("/")[0]):
            raise ForbiddenError(
                f"permission denied: cannot tell the registry of base image {image[:200]!r}",
                hint="write the name without quotes or escapes, and use only $NAME or ${NAME:-default} in it",
            )


async def pull_problem(
    egress: Egress, project: ProjectName | None, image: str, credentials: RegistryCredentials | None
) -> str:
    """Return why the policy denies the registry of `image`, its token service or a redirect; empty if it does not."""
    reference = parse_reference(image)
    problem = await egress.image_problem(project, image)
    if problem or (guard := egress.for_registry(project, reference.registry)) is None:
        return problem
    try:
        await check_access(reference, credentials, guard)
    except OrcaError as error:
        return error.message if is_denial(error) else ""  # the engine may have a proxy, a mirror or a private CA
    return ""
