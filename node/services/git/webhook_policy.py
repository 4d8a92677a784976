"""Decide whether a webhook deploys, and whether it tries again after a failure. No I/O.

A webhook deploys when the project's own files differ from those that it has tried last. A call from the git host and a
poll are only occasions to look. So neither undoes a rollback, restore or stop, and neither repeats a failed release.
Only a user's `orca webhook run` deploys the same files again.

A failure that has changed nothing, and that another attempt may not meet, does not count as a try.
"""

import enum
from typing import Final

from consensus.state.records.access import WebhookRecord
from orca.errors import (
    ConflictError,
    ConsentRequiredError,
    DeployFailedError,
    ForbiddenError,
    InvalidRequestError,
    NotDeliveredError,
    RuntimeFailedError,
    RuntimeUnavailableError,
    UnauthorizedError,
)
from orca.git.commit_outcome import Obstacle
from orca.timing.backoff import Backoff

RETRIES: Final = Backoff(first_s=5.0, max_s=900.0)
_OBSTACLES: Final = (
    (UnauthorizedError, Obstacle.CREDENTIALS),
    (NotDeliveredError, Obstacle.GIT_HOST),
    (ConsentRequiredError, Obstacle.CONSENT),
    (ConflictError, Obstacle.CONFLICT),
    (RuntimeUnavailableError, Obstacle.CLUSTER),
    (RuntimeFailedError, Obstacle.IMAGE),
    (ForbiddenError, Obstacle.PERMISSION),
    (InvalidRequestError, Obstacle.FILES),
    (DeployFailedError, Obstacle.ROLLOUT),
)
"""A subclass comes before its base."""
_FINAL: Final = {Obstacle.CONSENT, Obstacle.PERMISSION, Obstacle.SUPERSEDED, Obstacle.FILES, Obstacle.ROLLOUT}


class Trigger(enum.IntEnum):
    """What has asked for a deploy. Of several that wait, the greatest counts."""

    CHECK = 0
    RUN = 1
    RUN_WITH_CONSENT = 2


def has_news(hook: WebhookRecord, head: str | None) -> bool:
    """Return whether a poll that found `head`, or None after an error, has anything to deploy or to report."""
    return head is None or bool(hook.fetch_error) or needs_checkout(hook, head, Trigger.CHECK)


def needs_checkout(hook: WebhookRecord, head: str, trigger: Trigger) -> bool:
    """Return whether the commit `head` may have anything to deploy."""
    return trigger is not Trigger.CHECK or head != (hook.head or hook.commit)


def tried_files(hook: WebhookRecord, trigger: Trigger) -> str:
    """Return the digest of the files that are not deployed again; empty if any are."""
    return hook.fingerprint if trigger is Trigger.CHECK else ""


def obstacle_of(error: BaseException, *, is_accepted: bool, is_superseded: bool) -> Obstacle:
    """Classify a failure. `is_superseded` means that the project has had a change that started later."""
    if is_accepted:
        return Obstacle.ROLLOUT
    found = next((obstacle for kind, obstacle in _OBSTACLES if isinstance(error, kind)), Obstacle.CLUSTER)
    return Obstacle.SUPERSEDED if is_superseded and found is Obstacle.CONFLICT else found


def is_retried(obstacle: Obstacle) -> bool:
    """Return whether the webhook tries the same commit again by itself."""
    return obstacle not in _FINAL
