"""Rollout settings: how a new revision replaces the previous one."""

import enum

import msgspec

from orca.model.ids import ServiceName


class UpdateOrder(enum.Enum):
    """Whether a new replica starts before or after the old one stops."""

    START_FIRST = "start-first"
    STOP_FIRST = "stop-first"


class DeployStrategy(enum.Enum):
    """Rollout strategy."""

    ROLLING = "rolling"
    """Replace the replicas gradually."""
    CANARY = "canary"
    """Send a small share of requests to a few new replicas. After promotion, replace the rest gradually."""
    BLUE_GREEN = "blue-green"
    """Start a full set of new replicas without traffic. Promotion switches all requests to them."""


class JobSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A deploy job: `command`, run with the service's settings, or the workload of `service`.

    Exactly one is set. `service` must be a job or a scheduled service in the same project.
    """

    command: tuple[str, ...] = ()
    service: ServiceName | None = None


class DeploySpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Rollout settings.

    During a rollout there are at most `max_surge` extra and `max_unavailable` missing replicas. A new replica counts
    once it has been ready for `min_healthy_time_s`. If none becomes ready within `deadline_s`, the rollout fails and
    stops, and the old replicas keep serving; `auto_rollback` then restores their revision.

    A canary runs `canary_copies` (`canary_replicas` in files) replicas with `canary_percent` of the requests. With
    `canary_steps`, each promotion advances to the next percentage, with a matching number of replicas. Promotion is
    manual, or automatic `auto_promote_s` after the revision becomes healthy. After a blue-green promotion, the old
    replicas stay without traffic for `keep_old_s`, for a fast rollback.

    The `before` job must succeed within `before_timeout_s` before the first new replica starts, or the rollout fails.
    The `after` job runs once the rollout is complete.

    A service that writes data is updated stop-first regardless of `order`, unless `allows_overlap` records that the
    user explicitly chose start-first.
    """

    strategy: DeployStrategy = DeployStrategy.ROLLING
    canary_copies: int = 1
    canary_percent: int = 10
    canary_steps: tuple[int, ...] = ()
    auto_promote_s: float | None = None
    keep_old_s: float = 0.0
    auto_rollback: bool = False
    order: UpdateOrder = UpdateOrder.START_FIRST
    max_surge: int = 1
    max_unavailable: int = 0
    min_healthy_time_s: float = 0.0
    deadline_s: float = 120.0
    before: JobSpec | None = None
    after: JobSpec | None = None
    before_timeout_s: float = 3600.0
    allows_overlap: bool = False
