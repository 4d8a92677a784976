"""`orca alerts fix`: apply a safe remedy through the regular API and check whether it helped."""

from collections.abc import Collection, Sequence
from typing import Final, assert_never

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.deploy import DeployInput, DeployOptions, deploy_services
from orca.commands.progress import Report
from orca.commands.restart import restart_services
from orca.commands.rollout_tracker import goals_of
from orca.model.alerts.remedies import Remedy, RemedyAction
from orca.model.alerts.views import AlertRule, AlertView
from orca.model.ids import display_name
from orca.model.services.views import ServiceView

RESOLVE_TIMEOUT_S: Final = 180.0
"""A metric must be normal for a minute, and the series of a removed replica takes another minute to expire."""
POLL_S: Final = 1.0
SETTLE_S: Final = 10.0
"""A rollout ends most alerts by itself, so the new replicas must also last a while."""
STALL_SETTLE_S: Final = 45.0
"""It takes this long to notice that the work has stopped again."""


async def apply_remedy(client: NodeClient, alert: str, remedy: Remedy, report: Report) -> ChangeOutcome:
    """Apply `remedy` and wait for the rollout. API errors propagate.

    The alert is not acknowledged, because it still needs attention if the remedy does not help.
    """
    note = f"orca alerts fix {alert}: {remedy.text}"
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
            # With the ticket first, a change after this read is not overwritten.
            options = DeployOptions(note=note, keep_images=True, ticket=await client.begin_deploy())
            spec = (await client.service(remedy.service)).spec
            resources = msgspec.structs.replace(spec.resources, memory_bytes=remedy.memory_bytes)
            given = DeployInput(specs=(msgspec.structs.replace(spec, resources=resources),))
            return await deploy_services(client, given, report, options)
        case _:
            assert_never(remedy.action)
    return await finish(client, changes, goals_of(changes), report)


async def wait_until_fixed(client: NodeClient, alert: AlertView, unrelated: Collection[str]) -> str:
    """Return what is still wrong after a remedy, or "" once the symptom has stayed away.

    `unrelated` are the IDs of the other alerts that were firing before.
    """
    settle_s = STALL_SETTLE_S if alert.rule is AlertRule.WORK_STALLED else SETTLE_S
    deadline = trio.current_time() + RESOLVE_TIMEOUT_S
    failed_at = trio.current_time()
    while trio.current_time() - failed_at < settle_s:
        await trio.sleep(POLL_S)
        firing = (await client.alerts()).alerts
        services = (await client.status()).services
        if symptom := _symptom(alert, firing, services, unrelated):
            failed_at = trio.current_time()
            if failed_at >= deadline:
                return symptom
    return ""


def _symptom(
    alert: AlertView, firing: Sequence[AlertView], services: Sequence[ServiceView], unrelated: Collection[str]
) -> str:
    for other in firing:
        if alert.id in (other.id, *other.stands_for):
            return f"{alert.id} is still firing"
        if other.id not in unrelated and set(other.services) & set(alert.services):
            return f"{other.id} is firing now"

    for view in services:
        if view.id in alert.services and view.ready < view.replicas and not view.is_job:
            return f"{display_name(view.id)} has {view.ready} of {view.replicas} replicas ready"
    return ""
