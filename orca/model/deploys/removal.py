"""API body for removing several services, or whole projects, in one change."""

import msgspec

from orca.model.ids import ProjectName, RequestId, ServiceId


class RemovalRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Removes `services`, or every service of `project`: all of them or none. Volumes and secrets are kept.

    A locked project is removed only with the ID of its deploy `lock`. With `plain_volumes`, the project's failover,
    history and replication end too, and its data returns to ordinary volumes and directories. With
    `deletes_preview`, the project must be a preview, and is deleted with its volumes and secrets, as when it expires.
    `plan` is the digest of the plan that was confirmed, if any.
    """

    services: tuple[ServiceId, ...] = ()
    project: ProjectName | None = None
    lock: str = ""
    request_id: RequestId | None = None
    plain_volumes: bool = False
    deletes_preview: bool = False
    plan: str = ""
