"""`orca alerts fix`: one safe action against an alert, through the same calls as by hand, and whether it helped."""

from typing import Final, assert_never

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.changes import ChangeOutcome, finish
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.progress import Report
from orca.commands.restart import restart_services
from orca.commands.rollout import goals_of
from orca.model.alert import AcknowledgeRequest
from orca.model.remedy import Remedy, RemedyAction

OVER_S: Final = 180.0
"""A figure has to be calm for a minute, and that of a copy that is gone is missed for another."""
POLL_S: Final = 1.0


async def carry_out_remedy(client: NodeClient, alert: str, remedy: Remedy, report: Report) -> ChangeOutcome:
    """Say that somebody sees to the alert, and do it; returns when the rollout has ended. Raises what the node refuses.

    The audit has both: who did what, and because of which alert.
    """
    note = f"orca alerts fix: {remedy.text}"
    await client.about_alerts.acknowledge(AcknowledgeRequest(alerts=(alert,), reason=note))
    match remedy.action:
        case RemedyAction.ROLLBACK:
            changes = (await client.rollback(remedy.service, remedy.revision)).changes
        case RemedyAction.SCALE:
            assert remedy.replicas is not None, "how many copies is part of it"
            changes = (await client.scale(remedy.service, remedy.replicas)).changes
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


async def is_over(client: NodeClient, alert: str, timeout_s: float = OVER_S) -> bool:
    """Whether `alert` is over within `timeout_s`."""
    with trio.move_on_after(timeout_s):
        while alert in {one.id for one in (await client.alerts()).alerts}:  # noqa: ASYNC110 - time alone may end it
            await trio.sleep(POLL_S)
        return True
    return False
