"""What tells people of alerts, joined with the node around it."""

from collections.abc import Callable

import msgspec

from consensus.driver import ReplicaDriver
from node.alert_feed import AlertFeed
from node.alerts.evidence import without_secrets
from node.api.alert_causes import show_causes
from node.api.call import call_from_within
from node.api.caller import Caller
from node.api.far import Connector, FarNodes
from node.api.params import AlertCausesQuery
from node.bell import Bell
from node.control import Control
from node.notices.driver import Notifier
from node.notices.sending import send_message
from node.notices.words import Message
from node.secrets import SecretValues
from orca.errors import NotAvailableError, OrcaError
from orca.model.alert import AlertView
from orca.model.event import EventKind, Severity
from orca.model.ids import NodeId, SecretId
from orca.model.member_view import MemberView
from orca.model.quorum_view import QuorumReply
from orca.model.trust import ApiRole
from orca.sources import Clock, Rng

Record = Callable[[EventKind, str, Severity], None]


class Surroundings:
    """As `node.notices.driver` needs them."""

    def __init__(self, control: Control, connect: Connector, secrets: SecretValues, record: Record) -> None:
        self._far = FarNodes(control, connect)
        self._control = control
        self._connect = connect
        self._secrets = secrets
        self.record = record
        control.channels.address, control.channels.send = self.address, self.send

    def open_feed(self) -> AlertFeed:
        """A feed that nobody follows yet."""
        return AlertFeed(self._control, self._connect)

    def members(self) -> tuple[MemberView, ...]:
        """Who is there, as gossip knows."""
        return self._control.membership.members()

    def lost_quorum(self) -> QuorumReply | None:
        """The group, when too few of its voters live as far as gossip knows."""
        quorum = self._control.quorum
        return quorum.describe(self._control.observation()) if (quorum.to_spare() or 0) < 0 else None

    def cluster_name(self) -> str:
        """What the cluster is called in messages."""
        return self._control.channels.cluster_name()

    def address(self, secret: SecretId) -> str:
        """The value of a secret. Raises NotAvailableError."""
        try:
            return self._secrets.open(secret).decode().strip()
        except UnicodeDecodeError as error:
            raise NotAvailableError(f"the secret {secret} is no text, and so no address") from error

    async def send(self, address: str, message: Message) -> None:
        """Send it. Raises NotDeliveredError."""
        await send_message(address, message)

    async def examine(self, alert: str) -> AlertView:
        """It with what its copies printed, as far as no secret is in that, and what models make of it."""
        caller = Caller(actor="alerts", origin="local", role=ApiRole.VIEWER)
        query = AlertCausesQuery(alert=alert, model=True, prose=True)
        found = (await show_causes(call_from_within(self._control, caller, query, self._far))).alert
        try:
            secrets = self._secrets.readable_by(found.service)
        except OrcaError:
            return msgspec.structs.replace(found, output=())
        return msgspec.structs.replace(found, output=tuple(without_secrets(one, secrets) for one in found.output))


def make_notifier(  # noqa: PLR0913 - it joins them
    node: NodeId,
    clock: Clock,
    rng: Rng,
    replica: ReplicaDriver,
    control: Control,
    secrets: SecretValues,
    *,
    connect: Connector,
    record: Record,
    changed: Bell,
) -> Notifier:
    """Tells channels while `node` leads, or has survived the quorum."""
    around = Surroundings(control, connect, secrets, record)
    return Notifier(node, clock, rng, replica, control.alerts, around, changed=changed)
