"""API bodies for `orca doctor --if-lost`: what would happen if a node were lost."""

import enum

import msgspec

from orca.model.events import Severity
from orca.model.failover.protection import Protection
from orca.model.ids import NodeId
from orca.model.observation import Observation


class LossTopic(enum.Enum):
    """The kind of thing that a loss affects."""

    QUORUM = "quorum"
    SERVICE = "service"
    DATA = "data"
    CAPACITY = "capacity"
    IMAGE = "image"
    PORT = "port"
    ADDRESS = "address"
    BACKUP = "backup"


class LossImpact(msgspec.Struct, frozen=True, kw_only=True):
    """One consequence for `subject`, and the change that prevents it. `project` is empty for the whole cluster.

    `down_s` is the estimated length of an outage that ends by itself; one that needs the node or a command
    `stays_down`. If the subject `loses_data`, its newest copy elsewhere is `copy_age_s` old, or null if there is none.
    """

    topic: LossTopic
    severity: Severity
    subject: str
    message: str
    fix: str = ""
    project: str = ""
    down_s: int = 0
    stays_down: bool = False
    loses_data: bool = False
    copy_age_s: int | None = None


class NodeLoss(msgspec.Struct, frozen=True, kw_only=True):
    """The consequences of losing one node and its disk, the worst first.

    `has_room` is whether the other nodes can take the replicas that are free to move. `down_s` is the longest outage
    that ends by itself. `stopped_writes` has the replicated services that accept no writes even if the node leaves in
    good order.
    """

    node: NodeId
    name: str
    is_alive: bool
    severity: Severity
    summary: str
    keeps_quorum: bool
    has_room: bool
    down_s: int
    impacts: tuple[LossImpact, ...]
    stopped_writes: tuple[LossImpact, ...] = ()


class NodeLossReply(msgspec.Struct, frozen=True, kw_only=True):
    """One prediction for each node, sorted by name. Nodes that are down now are assumed to stay down.

    `protection` has the verdict for each project that fails over, which holds for the loss of any one node.
    """

    observation: Observation
    nodes: tuple[NodeLoss, ...]
    protection: dict[str, Protection] = {}
