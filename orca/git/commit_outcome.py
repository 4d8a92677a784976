"""What the program that deploys a webhook's commit and its node tell each other. No I/O."""

import enum
from typing import Final

import msgspec

from orca.errors import ErrorBody

WEBHOOK_VARIABLE: Final = "ORCA_WEBHOOK"
TRIED_FILES_VARIABLE: Final = "ORCA_TRIED_FILES"
"""The digest of the files that the webhook has tried last. The program does not deploy the same files again."""
OUTCOME_FILE: Final = "outcome.json"
"""The `CommitOutcome`, in the deploy's scratch directory."""


class CommitOutcome(msgspec.Struct, kw_only=True):
    """`files` is the digest of the commit's files that the project uses; empty if they could not be loaded.

    `is_accepted` means that the services were changed, whether or not their rollout then succeeded.
    """

    files: str = ""
    is_accepted: bool = False
    error: ErrorBody | None = None


class Obstacle(enum.Enum):
    """Why a webhook could not deploy. Its event has the value, and its alert repeats that."""

    CREDENTIALS = "the git host rejected the credentials"
    GIT_HOST = "the branch could not be fetched"
    CONFLICT = "something else in the cluster is in the way"
    CLUSTER = "the cluster was not available"
    IMAGE = "an image could not be built or pulled"
    CONSENT = "the deploy needs consent"
    PERMISSION = "the webhook lacks permission"
    SUPERSEDED = "a later change took precedence"
    FILES = "the commit's files are invalid"
    ROLLOUT = "the release did not become healthy"
