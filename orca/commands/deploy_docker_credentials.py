"""Add this host's `docker login` credentials to a deploy."""

import msgspec
import trio

from orca.client.docker_credentials import docker_credentials
from orca.commands.build_requests import bases_of
from orca.commands.deploy import DeployInput
from orca.errors import NotAvailableError
from orca.model.images.references import parse_reference
from orca.model.spec.service import ContainerImage, PullPolicy


async def with_docker_logins(given: DeployInput) -> DeployInput:
    """Add the logins for the registries that its images and base images name, and no others."""
    sources = (spec.source for spec in given.specs)
    images = [one.image for one in sources if isinstance(one, ContainerImage) and one.pull is not PullPolicy.NEVER]
    for build in given.builds:
        images += (*await trio.to_thread.run_sync(bases_of, build), *build.options.cache_from)
    logins, warnings = {}, list(given.warnings)
    for registry in sorted({parse_reference(image).registry for image in images}):
        try:
            if credentials := await docker_credentials(registry):
                logins[registry] = credentials
        except NotAvailableError as error:
            warnings.append(error.message)
    return msgspec.structs.replace(given, logins=logins, warnings=tuple(warnings))
