"""`orca deploy --lock`: deploy while holding a deploy lock."""

from typing import Final

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.progress import Report
from orca.errors import InvalidRequestError, OrcaError
from orca.model.deploys.locks import LockRequest

TTL_S: Final = 3600.0
"""Lock expiry, in case the deploying process dies."""
_RELEASE_S: Final = 10.0


async def deploy_locked(
    client: NodeClient, given: DeployInput, report: Report, options: DeployOptions
) -> ChangeOutcome:
    """Run `deploy_services` while holding a lock on its projects.

    The lock is always released, even on cancellation. If it is already held, raises ConflictError with the holder and
    reason before changing anything.
    """
    projects = tuple(sorted({spec.project for spec in given.specs}))
    if not projects:
        raise InvalidRequestError("no services to deploy", hint="a service file needs at least one [[service]]")
    request = LockRequest(projects=projects, note=options.note or "deploy in progress", ttl_s=TTL_S)
    lock = (await client.acquire_lock(request)).locks[0].id
    try:
        return await deploy_services(client, given, report, msgspec.structs.replace(options, lock=lock))
    finally:
        with trio.move_on_after(_RELEASE_S, shield=True):
            for project in projects:
                try:
                    await client.release_lock(project, lock)
                except OrcaError:
                    # Already released, or it will expire. Do not mask the deploy's result.
                    continue
