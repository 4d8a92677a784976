"""An in-memory replica for node services: it applies commands, and can run the scheduler."""

import itertools
from contextlib import AbstractAsyncContextManager
from types import SimpleNamespace

from consensus.scheduler.context import SchedulingContext, build_context
from consensus.state.cluster import Outcome
from consensus.state.commands import AdmitNode, Command
from consensus.verdict.driver import VerdictDriver
from node.alerts.notifications.channel_management import ChannelService
from node.alerts.operator_actions import AlertService
from node.app_data.backups.api_operations import BackupManager
from node.app_data.backups.archive_contents import PreparedBackup, SnapshotInfo
from node.app_data.backups.volumes import VolumeBackups, VolumeData
from node.app_data.volumes.volume_operations import VolumeOperations
from node.cluster.node_admin_and_placement import NodeAdmin
from node.core.state.proposer import Proposer
from node.ingress.certificates.acme_api_operations import CertificateService
from node.runtime.interface import ExecRequest, ExecSession
from node.services.deploy_locks import Locks
from node.services.git.webhook_management import WebhookService
from node.services.quotas import Quotas
from node.store.node_identity import Identity
from orca.errors import InstanceNotFoundError
from orca.model.ids import AllocationId, ClusterId, LogIndex, NodeId, StateRevision
from orca.model.observation import Observation
from orca.model.spec.service import RuntimeKind
from orca.model.units import Instant, WallMs
from tests.support.consensus.scheduler.fake_world import World


class Admitted(World):
    """A `World` whose nodes were admitted, with the admin operations on top."""

    def __post_init__(self) -> None:
        super().__post_init__()
        for node in self.nodes:
            self.apply(AdmitNode(node=node.id, name=node.name, at_ms=WallMs(self.at_ms)))
        self.verdicts = VerdictDriver(self.situation)
        self._fresh = itertools.count()
        self.volume_data: dict[RuntimeKind, VolumeData] = {}
        proposer = self.proposer = Proposer(self, self, self)
        self.node_admin = NodeAdmin(self, proposer, self, lambda: self.observed)
        self.locks = Locks(proposer, self)
        self.quotas = Quotas(proposer, self)
        self.webhooks = WebhookService(proposer, self)
        self.certificates = CertificateService(proposer, self)
        self.backups = BackupManager(proposer, self, self.backed_up)
        self.volumes = VolumeBackups(
            Identity(node=NodeId("n-a"), cluster=ClusterId("c-test"), name="a", incarnation=1),
            self,
            self,
            lambda: self.observed.statuses,
            self.no_exec,
            self.volume_data,
        )
        context = SimpleNamespace(state=self.state, replica=self, ids=self, observed=self.observed)
        self.volume_operations = VolumeOperations(context, proposer, self, self, self.pin_last_data)
        self.alerts = AlertService(proposer, self)
        self.channels = ChannelService(NodeId("n-a"), "c-test", proposer, self, lambda _: b"")

    def now(self) -> Instant:
        return Instant(self.at_ms / 1000)

    def wall(self) -> WallMs:
        return WallMs(self.at_ms)

    def fresh(self) -> str:
        return f"asked-{next(self._fresh)}"

    def observation(self) -> Observation:
        return Observation(
            observer=NodeId("n-a"), at_ms=WallMs(self.at_ms), state_revision=StateRevision(self.state.revision)
        )

    def situation(self) -> SchedulingContext:
        return build_context(self.state, self.observed, WallMs(self.at_ms), WallMs(self.at_ms))

    async def propose(self, command: Command) -> Outcome:
        return self.apply(command)

    async def catch_up(self):
        """The state is always current."""

    read_barrier = catch_up

    async def collect(self, request):
        """No node has a volume."""
        return {}

    async def pin_last_data(self, _state, _volume):
        return None

    def no_exec(self, allocation: AllocationId, request: ExecRequest) -> AbstractAsyncContextManager[ExecSession]:
        """Nothing runs here."""
        raise InstanceNotFoundError(f"{allocation} cannot run {request.command}")

    async def backed_up(self) -> PreparedBackup:
        """The state as it is, with nothing in it that is sealed."""
        moment = SnapshotInfo(
            cluster=ClusterId("c-test"),
            node="a",
            at_ms=WallMs(self.at_ms),
            index=LogIndex(self.index),
            epoch=0,
            is_confirmed=True,
        )
        return PreparedBackup(state=self.state.freeze(), data_keys={}, moment=moment)

    def lose(self, name: str) -> None:
        """The node called `name` is not heard of any more."""
        self.departed[NodeId(f"n-{name}")] = WallMs(self.at_ms)
        self.last_facts.update({node.id: node for node in self.nodes if node.name == name})
        self.nodes = tuple(one for one in self.nodes if one.name != name)
