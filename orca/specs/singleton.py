"""Read and validate `singleton`, which guarantees at most one running replica."""

from collections.abc import Iterator
from typing import Final

from orca.model.spec.rollout import DeployStrategy, UpdateOrder
from orca.model.spec.service import ServiceSpec, SingletonSpec
from orca.specs.error_collector import Fault
from orca.specs.typed_cursor import Item, Section

LEASE_S_MIN: Final = 5.0
"""Stopping gets a third of the lease and renewal runs every fifth. A shorter lease would expire on any slow disk."""
LEASE_S_MAX: Final = 3600.0


def read_singleton(item: Item) -> SingletonSpec | None:
    """Read `true`, `false` or `{ lease = "15s" }`."""
    if item.is_table:
        return SingletonSpec(lease_s=Section(item, ("lease",)).read("lease", Item.duration, SingletonSpec().lease_s))
    return SingletonSpec() if item.boolean() else None


def find_singleton_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Report settings that conflict with `singleton`."""
    if spec.singleton is None:
        return
    lease_s = spec.singleton.lease_s
    if not LEASE_S_MIN <= lease_s <= LEASE_S_MAX:  # NaN fails too
        allowed = f"{LEASE_S_MIN:g} to {LEASE_S_MAX:g} s"
        yield Fault("singleton", f"a lease of {lease_s:g} s is out of range", allowed)
    if spec.is_global:
        yield Fault("singleton", "a global service cannot be a singleton", 'mode = "replicated"')
    elif spec.replicas > 1:
        message = f"a singleton has at most one replica, not {spec.replicas}"
        yield Fault("replicas", message, "0 or 1, or no singleton")
    if spec.is_job:
        message = "a job cannot be a singleton"
        yield Fault("singleton", message, 'restart = "always" and no schedule; for schedules, use `overlap`')
    if spec.deploy.strategy is not DeployStrategy.ROLLING:
        message = f"a singleton cannot use a {spec.deploy.strategy.value} rollout, which runs two replicas"
        yield Fault("deploy.strategy", message, '"rolling"')
    elif spec.deploy.order is not UpdateOrder.STOP_FIRST:
        message = "a singleton's new replica cannot start before the old one has stopped"
        yield Fault("deploy.order", message, '"stop-first", the default for singletons')
