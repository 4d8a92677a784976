"""API bodies for webhooks."""

import re
from typing import Final

import msgspec

from orca.model.ids import ProjectName, RequestId, SecretId, WebhookId
from orca.model.observation import Observation
from orca.model.secrets.references import secret_id
from orca.model.units import WallMs

WEBHOOK_NAME: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")
SECRET_CHARACTERS_MIN: Final = 16
POLL_S_MIN: Final = 5
POLL_S_MAX: Final = 86_400
SIGNING_TOKEN_PREFIX: Final = "whsec_"  # noqa: S105 - a format marker
"""Precedes the base64 key in a GitLab signing token."""
CALL_PATH: Final = "/.well-known/orca/"
"""Path prefix, on the webhook's domain, under which Git hosts call it by name."""


def webhook_secret(project: ProjectName, webhook: WebhookId) -> SecretId:
    """Return the secret that verifies the signatures of `webhook`."""
    return secret_id(project, f"webhook.{webhook}")


class WebhookView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Deploys a branch of `repository` to `project` when the Git host calls `address`.

    `commit` is the last deployed commit. `is_disabled` means that `created_by`, who created or last enabled it, has
    lost access. `head` is the last commit that it tried to deploy, with that deploy's `error` and `warnings`.
    `fetch_error` is the obstacle since then, after which it tries again.
    `address` is empty for a webhook that only polls.
    """

    id: WebhookId
    project: ProjectName
    repository: str
    branch: str
    address: str
    created_at_ms: WallMs
    created_by: str
    credentials: SecretId | None = None
    prune: bool = False
    commit: str = ""
    is_disabled: bool = False
    rehearse: bool = False
    directory: str = ""
    poll_s: int = 0
    head: str = ""
    error: str = ""
    warnings: tuple[str, ...] = ()
    fetch_error: str = ""


class WebhooksReply(msgspec.Struct, frozen=True, kw_only=True):
    """Webhooks by project or, after a change, the affected webhook."""

    observation: Observation
    webhooks: tuple[WebhookView, ...] = ()


class WebhookRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Creates a webhook that the Git host calls on the ingress `domain`.

    `secret` verifies its signatures. The client generates it, which makes the request idempotent, and it is never
    returned. For a private repository, `credentials` names a secret with `user:password` or a token. With `rehearse`,
    each deploy is first tried on a copy of the data. `directory` has the service file. With `poll_s`, the cluster
    checks the branch at that interval, and `domain` may be empty.
    """

    project: ProjectName
    repository: str
    domain: str
    secret: str
    branch: str = "main"
    credentials: str | None = None
    prune: bool = False
    request_id: RequestId | None = None
    rehearse: bool = False
    directory: str = ""
    poll_s: int = 0
