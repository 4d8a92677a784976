"""API bodies that change services: deploys, scaling, restarts and rollbacks, and the history that they leave."""

import enum
from typing import Annotated

import msgspec

from orca.model.ids import ProjectName, RequestId, SecretId, ServiceId, SpecRevision
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.observation import Observation, View
from orca.model.previews import CopyRequest, CopyView
from orca.model.sources.directories import Seed
from orca.model.sources.variables import ProjectVariables
from orca.model.spec.service import MountSpec, ServiceSpec
from orca.model.units import WallMs
from orca.model.updates.progress import RehearsalRequest, UpdateView


class DeployRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Specs to deploy atomically.

    An unchanged spec has no effect. `request_id` makes retries safe. Referenced blobs must be uploaded first (`PUT
    /v1/blobs/…`). `prune` removes the other services of the specs' projects. `secrets` (base64 values by
    `<project>/<name>`) are set with the specs. A plan compares them with the stored values; it takes an empty one for
    a name only, unless the request `has_secret_values`. `lock` is the ID of the held deploy lock.

    `logins` are the caller's credentials by registry. A deploy stores one for a project only if an image cannot be
    pulled without it. `builds` tells a plan which images would be built first: the hash of their source by name. With
    `keep_images`, a service whose image name is unchanged keeps its pinned image.

    With a `ticket` from `POST /v1/deploy-tickets`, the deploy is rejected if a change that started later has committed.
    `host_binds` may replace the shipped mounts at their targets, so that an application can save its settings.
    `prune` does not remove the services in `keep`.
    `credentials` are values in the specs to mask and encrypt, in addition to those that the node recognizes.
    `copy` creates or changes a copy of another project. Its restrictions apply to every later deploy, also without it.
    With `rehearsal`, the deploy only begins an update, which applies the specs once they have worked on a copy.
    `variables` are stored with the specs, for deploys that lack them. `seeds` fill new project directories, by path.

    With the `digest` of a `plan`, the deploy is rejected unless it would still do what that plan showed. A deploy that
    does harm needs that, or `accepts_harm`.
    """

    specs: tuple[ServiceSpec, ...]
    request_id: RequestId | None = None
    prune: bool = False
    note: str = ""
    lock: str = ""
    secrets: dict[SecretId, bytes] = {}
    logins: dict[str, RegistryCredentials] = {}
    builds: dict[str, str] = {}
    keep_images: bool = False
    has_secret_values: bool = False
    host_binds: dict[ServiceId, tuple[MountSpec, ...]] = {}
    ticket: int = 0
    keep: tuple[ServiceId, ...] = ()
    credentials: Annotated[tuple[str, ...], msgspec.Meta(max_length=10_000)] = ()
    copy: CopyRequest | None = None
    rehearsal: RehearsalRequest | None = None
    variables: dict[ProjectName, ProjectVariables] = {}
    seeds: dict[str, Seed] = {}
    plan: str = ""
    accepts_harm: bool = False

    def __repr__(self) -> str:
        return f"DeployRequest({[spec.id for spec in self.specs]}, secrets {sorted(self.secrets)})"


class ChangeAction(enum.Enum):
    """Effect of a deploy on one service."""

    CREATE = "create"
    UPDATE = "update"
    REMOVE = "remove"
    NOTHING = "nothing"


class ServiceChange(View, frozen=True):
    """The action applied to a service, and its resulting revision."""

    service: ServiceId
    action: ChangeAction
    revision: SpecRevision


class ChangeReply(View, frozen=True):
    """A committed change. It is durable but may not have taken effect yet. A deploy lists its `project_copies`.

    A rehearsed deploy has changed no service yet, and has begun an `update` unless it would change nothing.
    """

    observation: Observation
    changes: tuple[ServiceChange, ...]
    warnings: tuple[str, ...] = ()
    project_copies: tuple[CopyView, ...] = ()
    update: UpdateView | None = None


class FieldChange(View, frozen=True):
    """A changed spec field. `before` and `after` are JSON text, or empty if the field is absent."""

    key: str
    before: str
    after: str


class ScaleRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets the replica count."""

    replicas: int
    request_id: RequestId | None = None


class RollbackRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Rolls back to `revision`, by default the previous one. `plan` is the digest of a confirmed plan, if any."""

    revision: SpecRevision | None = None
    plan: str = ""
    request_id: RequestId | None = None


class RestartRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Restarts all replicas. If it `is_fresh`, they get new containers, without the files outside their volumes."""

    is_fresh: bool = False
    request_id: RequestId | None = None


class ChangeRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Body of a change without parameters (stop, start)."""

    request_id: RequestId | None = None


class RevisionView(View, frozen=True):
    """One accepted version of a spec. `author` is the actor of the change, as in the audit log, if it had one.

    `was_rolled_out` means that a rollout of this spec is known to have completed.
    """

    revision: SpecRevision
    created_at_ms: WallMs
    cause: str
    workload: str
    replicas: int
    is_current: bool
    fields: tuple[FieldChange, ...] = ()
    image_digest: str = ""
    author: str = ""
    was_rolled_out: bool = False
    is_rollback: bool = False


class HistoryReply(View, frozen=True):
    """A service's revisions, newest first. Each one's `fields` are its changes from the previous revision."""

    observation: Observation
    service: ServiceId
    revisions: tuple[RevisionView, ...]
