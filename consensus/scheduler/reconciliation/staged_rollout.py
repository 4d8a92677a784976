"""Canary and blue-green rollouts: replica counts before promotion, and traffic weights."""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from consensus.state.cluster import ServiceRecord
from consensus.state.records.services import RevisionRecord
from orca.model.ids import SpecRevision, display_name
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import DeployStrategy
from orca.model.units import WallMs

ALL_PERCENT: Final = 100


class Stage(msgspec.Struct, frozen=True):
    """The allocations of a service whose latest revision is not yet promoted.

    `base` is the serving revision, kept at full count. `others` belong to neither revision (such as an abandoned
    canary) or must leave their nodes; those that serve stop once base allocations replace them.
    """

    base: RevisionRecord
    staying: list[Allocation]
    others: list[Allocation]

    def free_slots(self, wanted: int) -> tuple[int, ...]:
        """Return the slots that lack an allocation of the base."""
        taken = {one.slot for one in self.staying}
        lacking = max(0, wanted - len(self.staying))
        return tuple(slot for slot in range(wanted + len(taken)) if slot not in taken)[:lacking]


def desired_new_replicas(record: ServiceRecord) -> int:
    """Return the number of replicas that the latest revision should have now."""
    if record.is_staged and record.rollout.waits_for is not None:
        return 0
    if not record.is_staged or record.spec.deploy.strategy is DeployStrategy.BLUE_GREEN:
        return record.replicas
    share = math.ceil(record.replicas * canary_percent(record) / ALL_PERCENT) if record.spec.deploy.canary_steps else 0
    return min(max(record.spec.deploy.canary_copies, share), record.replicas)


def canary_percent(record: ServiceRecord) -> int:
    """Return the percentage of requests that a healthy canary receives at the current step."""
    steps = record.spec.deploy.canary_steps
    return steps[min(record.rollout.step, len(steps) - 1)] if steps else record.spec.deploy.canary_percent


def stage_of(
    record: ServiceRecord, outdated: Iterable[Allocation], movers: frozenset[str], is_over: Callable[[Allocation], bool]
) -> Stage | None:
    """Return the stage of `record`, or None if it is not staged. `movers` must leave their nodes."""
    base = record.base
    if base is None or not record.is_staged:
        return None
    staying: list[Allocation] = []
    others: list[Allocation] = []
    for one in outdated:
        is_of_base = one.template == base.template and one.id not in movers and not is_over(one)
        (staying if is_of_base else others).append(one)
    return Stage(base, staying, others)


def traffic_weights(record: ServiceRecord, ready: Mapping[SpecRevision, int]) -> dict[SpecRevision, int]:
    """Return each revision's percentage of requests, given its `ready` count; empty means equal weights.

    Failed revisions and unpromoted blue-green ones get none, as do old replicas kept for rollback after a blue-green
    promotion. Older revisions split their share by replica count.
    """
    deploy, current = record.spec.deploy, record.current.revision
    if record.base is None or deploy.strategy is DeployStrategy.ROLLING:
        return {}
    if not record.is_staged:
        is_switched = deploy.strategy is DeployStrategy.BLUE_GREEN and record.rollout.state is not RolloutState.FAILED
        return {current: ALL_PERCENT} if is_switched else {}
    takes_some = deploy.strategy is DeployStrategy.CANARY and record.rollout.state is not RolloutState.FAILED
    percent = canary_percent(record) if takes_some else 0
    older = {revision: count for revision, count in sorted(ready.items()) if revision != current and count}
    return {current: percent, **_shares(ALL_PERCENT - percent, older)}


def _shares(whole: int, counts: Mapping[SpecRevision, int]) -> dict[SpecRevision, int]:
    """Split `whole` in proportion to `counts`, into integers that add up to it."""
    shares: dict[SpecRevision, int] = {}
    left, replicas = whole, sum(counts.values())
    for revision, count in counts.items():
        shares[revision] = left * count // replicas
        left, replicas = left - shares[revision], replicas - count
    return shares


def promotes_at_ms(record: ServiceRecord) -> WallMs | None:
    """Return when a healthy revision is promoted automatically, or None if promotion is manual."""
    after_s, since_ms = record.spec.deploy.auto_promote_s, record.rollout.ended_at_ms
    if after_s is None or since_ms is None or record.rollout.state is not RolloutState.AWAITING:
        return None
    return WallMs(since_ms + round(after_s * 1000))


def keeps_old_until_ms(record: ServiceRecord) -> WallMs | None:
    """Return until when the previous revision's replicas are kept after promotion, or None if they are not."""
    deploy, at_ms = record.spec.deploy, record.rollout.promoted_at_ms
    if deploy.strategy is not DeployStrategy.BLUE_GREEN or at_ms is None or not deploy.keep_old_s:
        return None
    return WallMs(at_ms + round(deploy.keep_old_s * 1000))


def describe(record: ServiceRecord) -> str:
    """Describe a revision that awaits promotion, and the user's options."""
    deploy, count, name = record.spec.deploy, desired_new_replicas(record), display_name(record.id)
    takes = f"{canary_percent(record)} % of" if deploy.strategy is DeployStrategy.CANARY else "no"
    replicas = f"{count} new {'replica receives' if count == 1 else 'replicas receive'} {takes} requests"
    if deploy.strategy is DeployStrategy.CANARY and deploy.canary_steps:
        replicas += f" (step {record.rollout.step + 1} of {len(deploy.canary_steps)})"
    return f"{replicas}; run `orca promote {name}` to continue or `orca rollback {name}` to roll back"
