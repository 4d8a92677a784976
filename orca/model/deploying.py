"""How a new revision of a service takes the place of the one before."""

import enum

import msgspec

from orca.model.ids import ServiceName


class UpdateOrder(enum.Enum):
    """Whether a new copy starts before or after the one it replaces."""

    START_FIRST = "start-first"
    STOP_FIRST = "stop-first"


class DeployStrategy(enum.Enum):
    """What a new revision does beside the old one before it replaces it."""

    ROLLING = "rolling"
    """Nothing: it replaces it copy by copy."""
    CANARY = "canary"
    """A few copies take a small share of the requests, until it is promoted; then it replaces it copy by copy."""
    BLUE_GREEN = "blue-green"
    """As many copies as are wanted run and take no request, until it is promoted; then they take all at once."""


class JobSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A job beside a rollout: `command` in a copy of its own with what the service has, or the workload of `service`.

    That is a job or a scheduled service of the same project. Exactly one of the two is given.
    """

    command: tuple[str, ...] = ()
    service: ServiceName | None = None


class DeploySpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """How a new revision replaces the old one.

    At most `max_surge` copies above and `max_unavailable` below `replicas` exist
    meanwhile; a new copy counts once it has been ready for `min_healthy_time_s`. When
    no copy became ready for `deadline_s` the rollout has failed: it stops where it is
    and the old copies keep serving; with `auto_rollback` the revision that they are of is made the newest again.

    Of a canary `canary_copies` run and take `canary_percent` of the requests. With `canary_steps` it takes one of these
    shares after the other, each with as many copies as that share of `replicas` needs, and is promoted from step to
    step. What stands beside the old revision is
    promoted by a person, or by itself `auto_promote_s` after it became healthy. After the promotion of a blue-green
    rollout the old copies are kept for `keep_old_s`, without requests, for the way back.

    The job `before` has to end well, within `before_timeout_s`, before the first new copy starts; else the rollout has
    failed. The job `after` runs once the rollout is complete.

    A service that writes data is updated stop-first whatever `order` says, unless `allows_overlap` records that the
    user asked for start-first explicitly.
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
