"""Query parameters of the routes. Validation and API documentation derive from these types."""

import enum
from typing import Annotated

import msgspec
from msgspec import Meta

from orca.model.ids import AllocationId, ProjectName, RequestId, ServiceId

EVENTS_LIMIT_MAX = 1000
AUDIT_LIMIT_MAX = 1000
CURSOR_MAX = 16_384
"""Enough for about 400 nodes."""
READY_REPLICAS_MAX = 500
READY_MS_MAX = 5000

_Service = Annotated[
    ServiceId, Meta(pattern=r"^[^/]{1,128}/[^/]{1,128}$", description="Service ID, as `<project>/<name>`")
]
_Allocation = Annotated[AllocationId, Meta(min_length=1, max_length=64, description="Replica ID")]
_Project = Annotated[ProjectName, Meta(min_length=1, max_length=128, description="Project name")]


class _Params(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of one route."""


class Consistency(enum.Enum):
    """Read consistency: this node's local state, or everything committed before the request."""

    LOCAL = "local"
    LINEARIZABLE = "linearizable"


class ReadQuery(_Params, frozen=True):
    """Parameters of reads of the replicated state."""

    consistency: Annotated[
        Consistency, Meta(description="`linearizable` checks with the leader first, and fails without one")
    ] = Consistency.LOCAL


class ProjectQuery(_Params, frozen=True):
    """Parameters of a list that can be narrowed to one project. Its handler gets a caller who is limited to that."""

    project: _Project | None = None


class ProjectReadQuery(ReadQuery, frozen=True):
    """Like `ProjectQuery`, for a read of the replicated state."""

    project: _Project | None = None


class QuorumQuery(ReadQuery, frozen=True):
    """Parameters of `GET /v1/quorum`."""

    from_leader: Annotated[
        bool, Meta(description="Include leader-only details: replication progress and why each node is a voter")
    ] = False


class ServicesQuery(ReadQuery, frozen=True):
    """Parameters of `GET /v1/services`."""

    project: _Project | None = None


class PushQuery(_Params, frozen=True):
    """Parameters of `GET /v1/git/{project}/info/refs`."""

    service: Annotated[str, Meta(description="Git service; must be `git-receive-pack` (push)")]


class ForceQuery(_Params, frozen=True):
    """Parameters of `DELETE /v1/nodes/{node}`."""

    force: Annotated[bool, Meta(description="Remove the node even if replicas are assigned to it")] = False


class ReleaseQuery(_Params, frozen=True):
    """Parameters of `DELETE /v1/locks/{project}`."""

    id: Annotated[str, Meta(max_length=255, description="Release the lock only if it has this ID")] = ""
    request_id: Annotated[RequestId, Meta(min_length=1, max_length=128, description="Idempotency key")] | None = None


class EndQuery(_Params, frozen=True):
    """Parameters of `DELETE` on a silence, channel or quota."""

    request_id: Annotated[RequestId, Meta(min_length=1, max_length=128, description="Idempotency key")] | None = None


class RemoveQuery(_Params, frozen=True):
    """Parameters of `DELETE /v1/services/{project}/{name}`."""

    request_id: Annotated[RequestId, Meta(min_length=1, max_length=128, description="Idempotency key")] | None = None


class ConsentQuery(_Params, frozen=True):
    """Parameters of a request that deploys."""

    accepts_harm: Annotated[bool, Meta(description="Deploy even if the plan has `harms`")] = False


class SpecsQuery(ConsentQuery, frozen=True):
    """Parameters of deploys and plans.

    `project` is for a service file that names none. With `project_name`, the file changes only that project, whatever
    its Compose `name` is. The edit of an exported `service` is rejected unless that is still at `revision`.
    """

    project: _Project | None = None
    project_name: _Project | None = None
    service: _Service | None = None
    revision: Annotated[int, Meta(ge=1, le=2**53, description="The revision that was exported")] | None = None
    prune: Annotated[bool, Meta(description="Remove the other services of the specs' projects")] = False
    keep_images: Annotated[bool, Meta(description="Keep the pinned image where its name is unchanged")] = False
    ticket: Annotated[int, Meta(ge=0, le=2**53, description="From `POST /v1/deploy-tickets`")] = 0
    plan: Annotated[str, Meta(max_length=64, description="Deploy only as the plan with this `digest` showed")] = ""


class SecretsQuery(ReadQuery, frozen=True):
    """Parameters of `GET /v1/secrets`."""

    project: _Project | None = None


class RegistryLogoutQuery(_Params, frozen=True):
    """Parameters of `DELETE /v1/registries/{registry}`. Omit `project` for the cluster-wide login."""

    project: _Project | None = None
    request_id: RequestId | None = None


class SecretQuery(_Params, frozen=True):
    """Parameters of `DELETE /v1/secrets`."""

    id: Annotated[str, Meta(pattern=r"^[^/]{0,128}/[^/]{1,128}$", description="Secret ID, as `<project>/<name>`")]
    request_id: Annotated[RequestId, Meta(min_length=1, max_length=128, description="Idempotency key")] | None = None


class AllocationsQuery(ProjectReadQuery, frozen=True):
    """Parameters of `GET /v1/allocations`."""

    service: _Service | None = None


class WatchQuery(ProjectQuery, frozen=True):
    """Parameters of `GET /v1/watch`."""

    service: tuple[_Service, ...] = ()


class ReadyQuery(_Params, frozen=True):
    """Parameters of `GET /v1/ready`."""

    service: Annotated[tuple[_Service, ...], Meta(min_length=1, description="Services whose replicas to check")]
    within_ms: Annotated[int, Meta(ge=0, le=READY_MS_MAX, description="Maximum time to wait, in milliseconds")] = 3000
    copy: Annotated[
        tuple[_Allocation, ...],
        Meta(max_length=READY_REPLICAS_MAX, description="Check only this node's view of these replicas"),
    ] = ()


class EventsQuery(ProjectQuery, frozen=True):
    """Parameters of `GET /v1/events`."""

    after: Annotated[int, Meta(ge=0, description="Only events with a higher sequence number")] | None = None
    before: Annotated[int, Meta(ge=0, description="Only events with a lower sequence number")] | None = None
    limit: Annotated[int, Meta(ge=1, le=EVENTS_LIMIT_MAX, description="Maximum number of events per page")] = 100
    service: _Service | None = None
    allocation: _Allocation | None = None
    cluster: Annotated[bool, Meta(description="Only gossip events: membership and user events")] = False
    follow: Annotated[bool, Meta(description="Stream new events as server-sent events")] = False
    everywhere: Annotated[bool, Meta(description="Merge all nodes by time; page with `earlier`, `later`")] = False
    earlier: Annotated[str, Meta(max_length=CURSOR_MAX, description="Cursor of the previous page")] = ""
    later: Annotated[str, Meta(max_length=CURSOR_MAX, description="Cursor of the following events")] = ""
    standing: Annotated[bool, Meta(description="Also return older events that alerts depend on")] = False


class AlertsQuery(_Params, frozen=True):
    """Parameters of `GET /v1/alerts`."""

    service: _Service | None = None
    project: _Project | None = None
    resolved: Annotated[bool, Meta(description="Include resolved alerts")] = False
    kept: Annotated[bool, Meta(description="List the diagnoses that this node has kept instead")] = False


class RemediesQuery(_Params, frozen=True):
    """Parameters of `GET /v1/alerts/remedies`."""

    alert: Annotated[str, Meta(min_length=1, max_length=300, description="Alert ID")]


class AlertCausesQuery(_Params, frozen=True):
    """Parameters of `GET /v1/alerts/causes`."""

    alert: Annotated[str, Meta(min_length=1, max_length=300, description="Alert ID")]
    model: Annotated[bool, Meta(description="Wait up to 25 s for a model's summary")] = False
    prose: Annotated[bool, Meta(description="Wait for the summary, and for an endpoint's guess at the cause")] = False


class AlertReportQuery(_Params, frozen=True):
    """Parameters of `GET /v1/alerts/report` and `GET /v1/alerts/account`."""

    alert: Annotated[str, Meta(min_length=1, max_length=300, description="Alert ID")]


_UtcOffset = Annotated[int, Meta(ge=-86_400, le=86_400, description="Seconds by which the caller is ahead of UTC")]


class AskQuery(_Params, frozen=True):
    """Parameters of `GET /v1/ask`."""

    question: Annotated[str, Meta(max_length=500, description="Question in plain English, such as: why is web slow?")]
    earlier: Annotated[
        tuple[Annotated[str, Meta(max_length=500)], ...],
        Meta(max_length=8, description="Earlier questions of the conversation, oldest first; repeatable"),
    ] = ()
    utc_offset_s: _UtcOffset = 0


class AlertDigestQuery(_Params, frozen=True):
    """Parameters of `GET /v1/alerts/summary`. Without any, it covers the firing alerts."""

    since_ms: Annotated[int, Meta(ge=0, description="Start of the period, as Unix time in milliseconds")] | None = None
    until_ms: Annotated[int, Meta(ge=0, description="End of the period; by default now")] | None = None
    utc_offset_s: _UtcOffset = 0
    prose: Annotated[bool, Meta(description="Wait until a model has worded the overview, if there is one")] = False


class AuditQuery(ReadQuery, frozen=True):
    """Parameters of `GET /v1/audit`."""

    limit: Annotated[int, Meta(ge=1, le=AUDIT_LIMIT_MAX, description="Maximum number of records to return")] = 100
    before: Annotated[int, Meta(ge=0, description="Only records with a lower index, for paging")] | None = None
    since_ms: Annotated[int, Meta(ge=0, description="Only records since this Unix time in milliseconds")] | None = None
    actor: (
        Annotated[str, Meta(min_length=1, max_length=255, description="Only actors that contain this text")] | None
    ) = None
    subject: (
        Annotated[str, Meta(min_length=1, max_length=255, description="Only subjects that contain this text")] | None
    ) = None
    action: (
        Annotated[str, Meta(min_length=1, max_length=255, description="Only actions or results with this text")] | None
    ) = None


class RevokeQuery(_Params, frozen=True):
    """Parameters of `DELETE /v1/api-tokens/{id}`."""

    request_id: Annotated[RequestId, Meta(min_length=1, max_length=128, description="Idempotency key")] | None = None


class LogsQuery(_Params, frozen=True):
    """Parameters of `GET /v1/logs`. Omit `service` and `allocation` to read all replicas."""

    service: _Service | None = None
    allocation: _Allocation | None = None
    follow: Annotated[bool, Meta(description="Stream new lines")] = False
    tail: Annotated[int, Meta(ge=0, description="Number of lines from the end of each replica's log")] | None = None
    since_ms: Annotated[int, Meta(ge=0, description="Only lines since this Unix time in milliseconds")] | None = None
    redacted: Annotated[bool, Meta(description="Redact the values of the project's secrets")] = False
    previous: Annotated[
        bool, Meta(description="Read the last lines of replaced replicas instead; `follow` has no effect")
    ] = False
    history: Annotated[
        bool,
        Meta(
            description="Search the log archives, which include replaced replicas, runs and removed services; "
            "implied by `until_ms`, `grep`, `limit`, `project` and `name`"
        ),
    ] = False
    until_ms: Annotated[int, Meta(ge=0, description="Only lines up to this Unix time in milliseconds")] | None = None
    grep: Annotated[str, Meta(max_length=1000, description="Only lines that match this RE2 expression")] | None = None
    ignore_case: Annotated[bool, Meta(description="Ignore case in `grep`")] = False
    limit: Annotated[int, Meta(ge=1, le=10_000, description="Only the newest lines of the whole result")] | None = None
    project: _Project | None = None
    name: (
        Annotated[str, Meta(min_length=1, max_length=128, description="A service or project name, or an ID prefix")]
        | None
    ) = None

    @property
    def is_search(self) -> bool:
        """Whether the log archives are searched."""
        filters = (self.until_ms, self.grep, self.limit, self.project, self.name)
        return self.history or any(one is not None for one in filters)

    @property
    def search_parameters(self) -> tuple[tuple[str, str | int | None], ...]:
        """The parameters that nodes without a log archive reject."""
        names = ("history", "until_ms", "grep", "ignore_case", "limit", "project", "name")
        return tuple((name, getattr(self, name)) for name in names if getattr(self, name) is not False)


class FilesQuery(_Params, frozen=True):
    """Parameters of `/v1/allocations/{id}/files`."""

    path: Annotated[str, Meta(pattern=r"^/[^\x00]*$", max_length=4096, description="Absolute path in the replica")]


class StatsQuery(ProjectQuery, frozen=True):
    """Parameters of `GET /v1/stats`."""

    service: _Service | None = None
    allocation: _Allocation | None = None
    details: Annotated[bool, Meta(description="Add each container's listening addresses and image platform")] = False
    usage: Annotated[bool, Meta(description="Measure usage, which takes up to a second; otherwise it is 0")] = True


class SeriesOf(enum.Enum):
    """The kind of resource that metrics describe."""

    REPLICAS = "copies"
    SERVICES = "services"
    NODES = "nodes"


class SeriesQuery(_Params, frozen=True):
    """Parameters of `GET /v1/series`."""

    since_s: Annotated[int, Meta(ge=1, le=7 * 86_400, description="Start of the range, in seconds ago")] = 3600
    until_s: Annotated[int, Meta(ge=0, le=7 * 86_400, description="End of the range, in seconds ago")] = 0
    points: Annotated[int, Meta(ge=1, le=2000, description="Maximum number of points per series")] = 240
    of: Annotated[SeriesOf, Meta(description="`nodes` requires access to all projects")] = SeriesOf.REPLICAS
    figure: Annotated[tuple[Annotated[str, Meta(min_length=1, max_length=64)], ...], Meta(max_length=20)] = ()
    service: _Service | None = None
    allocation: _Allocation | None = None


class ExecQuery(_Params, frozen=True):
    """Parameters of `GET /v1/allocations/{id}/exec`."""

    command: Annotated[tuple[str, ...], Meta(min_length=1, description="Command; repeat for each argument")]
    tty: Annotated[bool, Meta(description="Allocate a terminal, which merges stdout and stderr")] = False
    stdin: Annotated[bool, Meta(description="Attach stdin")] = False
    user: Annotated[str, Meta(min_length=1, description="User to run the command as")] | None = None
    env: Annotated[tuple[str, ...], Meta(description="Additional environment variables, as `NAME=value`")] = ()
    rows: Annotated[int, Meta(ge=1, le=10000)] = 24
    columns: Annotated[int, Meta(ge=1, le=10000)] = 80


class AttachQuery(_Params, frozen=True):
    """Parameters of `GET /v1/allocations/{id}/attach`."""

    tty: Annotated[bool, Meta(description="Allocate a terminal, which merges stdout and stderr")] = False
    stdin: Annotated[bool, Meta(description="Attach stdin")] = False
    rows: Annotated[int, Meta(ge=1, le=10000)] = 24
    columns: Annotated[int, Meta(ge=1, le=10000)] = 80


class BuildQuery(_Params, frozen=True):
    """Parameters of `POST /v1/builds`."""

    tag: Annotated[str, Meta(min_length=1, max_length=255, description="Image name")]
    dockerfile: Annotated[str, Meta(min_length=1, description="Path inside the tar archive")] = "Dockerfile"
    target: Annotated[str, Meta(min_length=1, description="Build stage")] | None = None
    arg: Annotated[tuple[str, ...], Meta(description="Build arguments, as `KEY=value`")] = ()
