"""Information that a node publishes about itself."""

import enum
from typing import Final

import msgspec

from orca.model.failover.reports import PoolReport
from orca.model.ids import NodeId, ProjectName
from orca.model.nodes.ingress_facts import IngressFacts
from orca.model.spec.gpu import GpuFacts
from orca.model.spec.service import RuntimeKind
from orca.model.units import Bytes, MilliCpu

WITNESS_REFUSAL: Final = "is a witness, which only votes"


class RuntimeState(msgspec.Struct, frozen=True, kw_only=True):
    """Availability of a node's runtime. `reason` explains why it is unavailable.

    `missing_capabilities` are the kinds of limit that Docker cannot enforce, such as `MemoryLimit`.
    """

    kind: RuntimeKind
    is_available: bool
    version: str = ""
    reason: str = ""
    missing_capabilities: tuple[str, ...] = ()


class HeldPort(msgspec.Struct, frozen=True, kw_only=True):
    """A TCP address on which the node itself listens, so that no replica can publish it."""

    host: str
    port: int
    holder: str


class ClosedPort(msgspec.Struct, frozen=True, kw_only=True):
    """A published port that the ingress should serve on a node, but that clients cannot reach there."""

    port: int
    reason: str
    fix: str


class NodeFacts(msgspec.Struct, frozen=True, kw_only=True):
    """A node's self-reported properties, used by the scheduler.

    `api` is its API URL, often reachable only from its own host. `takes_requests` is false while it shuts down, when
    other nodes cannot reach its replicas. `failed_gpus` maps the UUIDs of unusable devices, which are not in `gpus`,
    to the reason. `store_problem` is set while it cannot write its Raft log, and so cannot vote. `dial_problem`
    is set while peers cannot connect to it, and `subnet_problem` while its containers can get no cluster address.
    `owner_uid` and `owner_name` identify the user that runs it, who may use its socket besides root.
    `closed_ports` has the first few of each service.
    """

    id: NodeId
    name: str
    version: str
    architecture: str
    cpu_milli: MilliCpu
    memory_bytes: Bytes
    labels: dict[str, str] = {}
    runtimes: tuple[RuntimeState, ...] = ()
    accepts_work: bool = True
    refusal: str = ""
    takes_requests: bool = True
    api: str = ""
    gpus: tuple[GpuFacts, ...] = ()
    failed_gpus: dict[str, str] = {}
    store_problem: str = ""
    voters: tuple[NodeId, ...] = ()
    """Those of the Raft group, while this node leads it."""
    unready: dict[ProjectName, str] = {}
    """Why it could not start a service of a project of which it is a standby."""
    memory_used_percent: int = 0
    held_ports: tuple[HeldPort, ...] = ()
    commit: str = ""
    ingress: IngressFacts | None = None
    dial_problem: str = ""
    subnet_problem: str = ""
    pool: PoolReport | None = None
    owner_uid: int | None = None
    owner_name: str = ""
    closed_ports: tuple[ClosedPort, ...] = ()
    hold_problem: str = msgspec.field(default="", name="redirect_problem")
    """Why it cannot hold the packets that leave a project. The API has released the other name."""
    unheld_networks: dict[str, str] = {}
    """The same for single networks, by their cluster-wide identity."""
    failed_links: tuple[NodeId, ...] = ()
    """The nodes with which it cannot exchange data in time. They are alive, or were a moment ago."""
    disk_problem: str = ""
    """Why its containers cannot write outside their volumes."""
    is_witness: bool = False
    """It votes and does nothing else."""
    witness_problem: str = ""
    """Why the cluster does not count it as a witness, although its settings ask for that."""

    @property
    def refuses_unexpectedly(self) -> bool:
        """Whether it accepts no work because of a problem, and not merely because it is a witness."""
        return not self.accepts_work and self.refusal != WITNESS_REFUSAL


class NodeAvailability(enum.Enum):
    """Scheduling state set by operators: accepting replicas, keeping only existing ones, or moving them away."""

    ACTIVE = "active"
    CORDONED = "cordoned"
    DRAINING = "draining"


class Transport(enum.Enum):
    """The kind of tunnel that carries the cluster network between hosts."""

    WIREGUARD = "wireguard"
    VXLAN = "vxlan"


class NodeAddresses(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A node's addresses as `host:port`. Empty means unknown or not offered."""

    mesh: str = ""
    gossip: str = ""
    api: str = ""
