"""What the API needs of the node: implemented by `node/control.py`, and by a small fake in tests."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

import trio

from node.alert_desk import AlertDesk
from node.alerts.evidence import Redact
from node.api.belonging import GroupControl, MembershipControl, TokenControl, TrustControl
from node.api.caller import Caller
from node.backup.desk import BackupDesk
from node.backup.volumes import VolumeDesk
from node.certificates.desk import CertificateDesk
from node.channel_desk import ChannelDesk
from node.figures.history import FigureHistory
from node.images.logins import RegistryLogins
from node.images.resolver import CLUSTER, Deployer
from node.llama.messages import Answer, Choice
from node.locks import Locks
from node.quotas import Quotas
from node.runtime.base import ExecRequest, ExecSession
from node.selection import Placed, Selection
from node.upkeep import Upkeep
from node.webhook_desk import WebhookDesk
from orca.model.access import AuditView
from orca.model.alert import AlertProse, AlertView
from orca.model.doctor import DoctorReply
from orca.model.event import NodeEvent
from orca.model.ids import (
    AllocationId,
    BlobDigest,
    LogIndex,
    NodeId,
    ProjectName,
    RequestId,
    SecretId,
    ServiceId,
    StateRevision,
)
from orca.model.plan_view import PlanReply
from orca.model.route_view import MaintenanceRequest, RoutesReply
from orca.model.secret_view import SecretView
from orca.model.trust import Author
from orca.model.units import WallMs
from orca.model.view import (
    AllocationsReply,
    ChangeReply,
    ChangeRequest,
    DeployRequest,
    EventsReply,
    HistoryReply,
    ImageBuild,
    LogRecord,
    NodeView,
    Observation,
    RollbackRequest,
    ScaleRequest,
    ServiceChange,
    ServiceReply,
    ServicesReply,
    StatsView,
    StatusReply,
)

ConnectCopy = Callable[[NodeId, AllocationId, int], AbstractAsyncContextManager[trio.abc.HalfCloseableStream]]
"""A connection to a port of a copy on that node. Raises OrcaError when it cannot be had."""


class SecretsControl(Protocol):
    """The node's secrets as the API drives them; `node/secrets` has it."""

    def list(self, project: ProjectName | None = None) -> tuple[SecretView, ...]:
        """All secrets by id, without values."""
        ...

    def sealers(self) -> tuple[NodeId, ...]:
        """The living nodes that can seal, on one that cannot; empty where this node does it itself."""
        ...

    async def set(
        self, values: Mapping[SecretId, bytes], *, request_id: RequestId, by: Author
    ) -> tuple[tuple[SecretId, ...], tuple[ServiceChange, ...]]:
        """Set them, all or none; which were changed, and the services that get new copies."""
        ...

    async def rotate(self, *, by: Author) -> tuple[int, int]:
        """Seal all of them with a new data key; its version, and how many there are."""
        ...

    async def remove(self, secrets: tuple[SecretId, ...], *, request_id: RequestId, by: Author) -> None:
        """Forget them, all or none."""
        ...


class CopiesControl(Protocol):
    """The copies of services, and what can be asked of those that this node runs.

    All but `placed` is about this node's own copies only: others are asked where they are.
    """

    def placed(self, selection: Selection) -> tuple[Placed, ...]:
        """Which copies are meant and where they are; raises NotFoundError for a name that nothing has."""
        ...

    def logs(
        self, selection: Selection, *, follow: bool, tail: int | None, since_ms: WallMs | None
    ) -> AbstractAsyncContextManager[AsyncIterator[LogRecord]]:
        """Lines of the copies that are meant, by time; with `follow` as they come."""
        ...

    async def stats(self, selection: Selection) -> tuple[StatsView, ...]:
        """What copies use now."""
        ...

    def exec(self, allocation: AllocationId, request: ExecRequest) -> AbstractAsyncContextManager[ExecSession]:
        """A command inside a copy; leaving the context ends it."""
        ...


class ModelControl(Protocol):
    """The language model of this node; `node/llama` has it."""

    def refusal(self) -> str:
        """Why it cannot be asked now; empty when nothing speaks against it."""
        ...

    async def ask(self, choices: Sequence[Choice]) -> Answer:
        """How likely each ending of each choice is. Raises NotAvailableError, soon, when nobody can say."""
        ...


class WriterControl(Protocol):
    """The larger model of the operator's; `node/prose` has it."""

    async def write(self, alert: AlertView) -> AlertProse | None:
        """What it wrote and the evidence supports, or why there is none; None where none is wanted."""
        ...


class MetricsControl(Protocol):
    """What the node's parts have counted."""

    async def scrape(self) -> tuple[bytes, str]:
        """All of it in the text format of Prometheus, and the media type of that."""
        ...


class PushControl(Protocol):
    """The repositories that this node takes pushes to; `node/pushes` has them."""

    @property
    def body_bytes_max(self) -> int:
        """How much is read of a push; git refuses one before that."""
        ...

    async def advertise(self, project: ProjectName) -> bytes:
        """What git says before a push."""
        ...

    def receive(
        self, project: ProjectName, caller: Caller, body: AsyncIterator[bytes]
    ) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """What git says to the push `body` of `caller`; leaving the context ends it."""
        ...


class Control(Protocol):
    """The node as the API drives it. Reads are of memory and do not wait.

    Every call may raise errors of `orca.errors`: `NotFoundError` for what does not
    exist, `NotAvailableError` for what cannot be done at present. A context manager raises
    such an error on entry, before it gives anything.
    """

    @property
    def membership(self) -> MembershipControl:
        """The node's gossip."""
        ...

    @property
    def trust(self) -> TrustControl:
        """Who belongs to the cluster."""
        ...

    @property
    def metrics(self) -> MetricsControl:
        """Its counters."""
        ...

    @property
    def upkeep(self) -> Upkeep:
        """Where copies go, and what people decided about nodes."""
        ...

    @property
    def locks(self) -> Locks:
        """Who holds back deploys."""
        ...

    @property
    def certificates(self) -> CertificateDesk:
        """Certificates of a public CA."""
        ...

    @property
    def pushes(self) -> PushControl:
        """Deploys by `git push`."""
        ...

    @property
    def webhooks(self) -> WebhookDesk:
        """Branches at git hosts that are deployed."""
        ...

    @property
    def backups(self) -> BackupDesk:
        """Backups of the cluster's state."""
        ...

    @property
    def volumes(self) -> VolumeDesk:
        """What is in volumes."""
        ...

    @property
    def quotas(self) -> Quotas:
        """What projects may take."""
        ...

    @property
    def alerts(self) -> AlertDesk:
        """What people say about alerts."""
        ...

    @property
    def channels(self) -> ChannelDesk:
        """Who is told of them."""
        ...

    @property
    def model(self) -> ModelControl:
        """The language model of this node."""
        ...

    @property
    def redactor(self) -> Callable[[AllocationId], Awaitable[Redact]]:
        """Gives what takes its secrets out of the words of a copy of this node."""
        ...

    @property
    def writer(self) -> WriterControl:
        """The larger model of the operator's."""
        ...

    @property
    def figures(self) -> FigureHistory:
        """What was noted of this node, over time."""
        ...

    @property
    def secrets(self) -> SecretsControl:
        """Secrets, sealed."""
        ...

    @property
    def registries(self) -> RegistryLogins:
        """Registry logins."""
        ...

    def request_id(self, given: RequestId | None) -> RequestId:
        """The id of a change: the caller's, or a new one."""
        ...

    async def examine(self) -> DoctorReply:
        """All nodes, as far as they answer, and what is wrong with them."""
        ...

    @property
    def quorum(self) -> GroupControl:
        """The group that decides."""
        ...

    @property
    def tokens(self) -> TokenControl:
        """The cluster's API tokens."""
        ...

    @property
    def copies(self) -> CopiesControl:
        """The copies of services."""
        ...

    @property
    def connect_copy(self) -> ConnectCopy:
        """The way to a port of a copy, wherever it runs."""
        ...

    async def catch_up(self) -> None:
        """Return when this node knows everything that was committed when this was called (Raft §6.4).

        Raises NotLeaderError or NotAvailableError when nobody can say what that is.
        """
        ...

    async def wait_state(self, revision: StateRevision) -> None:
        """Return when this node's state is at `revision` or later."""
        ...

    async def audit(
        self,
        *,
        limit: int,
        before: LogIndex | None,
        since_ms: WallMs | None,
        actor: str | None,
        subject: str | None,
    ) -> tuple[AuditView, ...]:
        """The newest records below index `before`, oldest first."""
        ...

    def observation(self) -> Observation:
        """Who says so, and how fresh it is."""
        ...

    async def status(self) -> StatusReply:
        """The cluster at a glance."""
        ...

    def routes(self) -> RoutesReply:
        """What goes where, as the node sends it."""
        ...

    def node(self) -> NodeView:
        """The node itself."""
        ...

    async def services(self, project: ProjectName | None = None, only: tuple[ServiceId, ...] = ()) -> ServicesReply:
        """Services of `project` (None: of all), and among them those in `only` (empty: all)."""
        ...

    def service(self, service: ServiceId) -> ServiceReply:
        """One service with its spec."""
        ...

    def history(self, service: ServiceId) -> HistoryReply:
        """Its revisions, newest first."""
        ...

    async def allocations(self, service: ServiceId | None = None) -> AllocationsReply:
        """Copies of `service`, None: of all."""
        ...

    async def plan(self, request: DeployRequest, *, deployer: Deployer = CLUSTER) -> PlanReply:
        """What `deploy` would do; changes nothing."""
        ...

    async def deploy(self, request: DeployRequest, *, by: Author, deployer: Deployer = CLUSTER) -> ChangeReply:
        """Put specs, all or none; returns when that is committed."""
        ...

    async def scale(self, service: ServiceId, request: ScaleRequest, *, by: Author) -> ChangeReply:
        """Want another number of copies."""
        ...

    async def stop(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Stop all copies, keep the service."""
        ...

    async def start(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Start a stopped service."""
        ...

    async def accept_empty(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Give up the lost volumes of a service and start it."""
        ...

    async def restart(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Replace all copies by new ones of the same spec."""
        ...

    async def promote(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Let the new revision replace the one that it stands beside."""
        ...

    async def begin_maintenance(self, service: ServiceId, request: MaintenanceRequest, *, by: Author) -> ChangeReply:
        """Have requests for it answered with a page."""
        ...

    async def end_maintenance(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Serve them again."""
        ...

    async def pause(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Leave the rollout where it is."""
        ...

    async def resume(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Go on with it."""
        ...

    async def rollback(self, service: ServiceId, request: RollbackRequest, *, by: Author) -> ChangeReply:
        """Make an older revision's spec the newest one."""
        ...

    async def remove(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Remove the service."""
        ...

    def change_count(self) -> int:
        """A counter of changes that `services` and `status` show."""
        ...

    async def wait_change(self, after: int) -> int:
        """The counter, once it is greater than `after`; may be cancelled."""
        ...

    async def events(
        self,
        *,
        after: int | None,
        before: int | None,
        limit: int,
        service: ServiceId | None,
        allocation: AllocationId | None,
        is_of_cluster: bool = False,
    ) -> EventsReply:
        """At most `limit` events after sequence `after`; None: the newest `limit`. All are below `before`.

        `last_sequence` of the reply is that of the last event looked at, matching or not,
        and `after` itself when there was none.
        """
        ...

    def standing_events(self) -> tuple[NodeEvent, ...]:
        """The events of this node that alerts rest on, however old."""
        ...

    async def wait_event(self, after: int) -> None:
        """Returns once an event with a sequence above `after` exists; may be cancelled."""
        ...

    def build(self, tar: AsyncIterator[bytes], request: ImageBuild) -> AbstractAsyncContextManager[AsyncIterator[str]]:
        """Build an image; gives the builder's lines and raises from the iterator when it fails."""
        ...

    async def put_blob(self, digest: BlobDigest, chunks: AsyncIterator[bytes]) -> bool:
        """Keep content under its own hash; True when it is new.

        Raises `InvalidRequestError` when the content has another hash; then nothing is kept.
        """
        ...

    def has_blob(self, digest: BlobDigest) -> bool:
        """Whether that content is on this node."""
        ...
