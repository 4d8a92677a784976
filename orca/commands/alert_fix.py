"""`orca alerts fix`: apply a safe remedy through the regular API and check whether it helped."""

from typing import TYPE_CHECKING, Final, assert_never

import msgspec
import trio

from orca import compat
from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.progress import Report
from orca.commands.restart import restart_services
from orca.commands.rollout_tracker import goals_of
from orca.model.alert import AcknowledgeRequest
from orca.model.remedy import Remedy, RemedyAction

RESOLVE_TIMEOUT_S: Final = 180.0
"""A metric must be normal for a minute, and the series of a removed replica takes another minute to expire."""
POLL_S: Final = 1.0


async def apply_remedy(client: NodeClient, alert: str, remedy: Remedy, report: Report) -> ChangeOutcome:
    """Acknowledge the alert, apply `remedy` and wait for the rollout. API errors propagate.

    The acknowledgement links the action to the alert in the audit log.
    """
    note = f"orca alerts fix: {remedy.text}"
    await client.about_alerts.acknowledge(AcknowledgeRequest(alerts=(alert,), reason=note))
    match remedy.action:
        case RemedyAction.ROLLBACK:
            changes = (await client.rollback(remedy.service, remedy.revision)).changes
        case RemedyAction.SCALE:
            assert remedy.replicas is not None, "a scale remedy has a replica count"
            changes = (await client.scale(remedy.service, remedy.replicas)).changes
        case RemedyAction.START:
            changes = (await client.start(remedy.service)).changes
        case RemedyAction.RESTART:
            return await restart_services(client, (remedy.service,), report)
        case RemedyAction.RAISE_MEMORY:
            spec = (await client.service(remedy.service)).spec
            resources = msgspec.structs.replace(spec.resources, memory_bytes=remedy.memory_bytes)
            given = DeployInput(specs=(msgspec.structs.replace(spec, resources=resources),))
            return await deploy_services(client, given, report, DeployOptions(note=note, keep_images=True))
        case _:
            assert_never(remedy.action)
    return await finish(client, changes, goals_of(changes), report)


async def wait_until_resolved(client: NodeClient, alert: str, timeout_s: float = RESOLVE_TIMEOUT_S) -> bool:
    """Return whether `alert` resolves within `timeout_s`."""
    with trio.move_on_after(timeout_s):
        while alert in {one.id for one in (await client.alerts()).alerts}:  # noqa: ASYNC110 - it can resolve without an event
            await trio.sleep(POLL_S)
        return True
    return False


if not TYPE_CHECKING:
    __getattr__ = compat.renamed(__name__)
