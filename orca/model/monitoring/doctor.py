"""API bodies for `orca doctor`: node reports, findings and fixes."""

import enum

import msgspec

from orca.model.events import Severity
from orca.model.ids import NodeId
from orca.model.network.firewall import Firewall
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.nodes.disk_usage import DiskView
from orca.model.nodes.facts import RuntimeState
from orca.model.observation import Observation
from orca.model.units import WallMs


class LinkKind(enum.Enum):
    """Connection type between two nodes: gossip over UDP or TCP, or the mesh."""

    UDP = "udp"
    TCP = "tcp"
    MESH = "mesh"


class LinkView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Result of one attempt to reach `peer`. `rtt_ms` is null if it did not respond.

    If both `rtt_ms` and `problem` are set, the peer could not be dialed but responded over a connection it opened.
    """

    peer: NodeId
    kind: LinkKind
    address: str
    rtt_ms: float | None = None
    problem: str = ""

    @property
    def is_good(self) -> bool:
        """Whether the peer responded."""
        return self.rtt_ms is not None


class PathKind(enum.Enum):
    """What carries service traffic between two nodes."""

    WIREGUARD = "wireguard"
    WIREGUARD_GO = "wireguard-go"
    VXLAN = "vxlan"
    RELAY = "relay"


class PathView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The path of service traffic to `peer`. `address` is the peer's UDP endpoint, if a tunnel to it is configured.

    `problem` says why the path is the relay, or what is wrong with the tunnel. `fix` is empty if this pair needs no
    fix of its own.
    """

    peer: NodeId
    kind: PathKind
    address: str = ""
    problem: str = ""
    fix: str = ""


class NetworkLimit(msgspec.Struct, frozen=True, kw_only=True):
    """A setting of a host that limits traffic between its containers, and how to change it."""

    problem: str
    fix: str


class TunnelReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's end of the cluster network. `problem` affects all its paths; `mtu` is 0 without a tunnel."""

    paths: tuple[PathView, ...] = ()
    mtu: int = 0
    problem: str = ""
    fix: str = ""
    limits: tuple[NetworkLimit, ...] = ()


class ModelReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state of a node's language model. `file` is empty if it has none, or if the model is disabled.

    With `is_fault`, `problem` says why the model does not work. Otherwise it says why the model is not tested yet.
    """

    file: str = ""
    problem: str = ""
    is_fault: bool = False


class Finding(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A current or upcoming problem. `mend` is the command or setting that fixes it.

    Findings with the same `cause` are shown together.
    """

    severity: Severity
    subject: str
    message: str
    mend: str = ""
    cause: str = ""


class HostReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of a node's check of its host.

    `firewalls` is null if the rules are unknown. Of the `ingress_ports`, the host's own rules let clients reach the
    `open_ports`.
    """

    findings: tuple[Finding, ...] = ()
    firewalls: tuple[Firewall, ...] | None = None
    ingress_ports: tuple[int, ...] = ()
    open_ports: tuple[int, ...] = ()
    public_addresses: tuple[str, ...] = ()


class NodeReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's report on itself and its connections.

    `certificate_ends_at_ms` is null if it has no certificate. `names_problem`, if set, explains why its containers can
    resolve only services on the same host. `tunnel` is null for a release without a cluster network.
    `trusts_all_local_users` is true if every process on its host is an admin through the loopback API.
    `possible_relays` describes local programs that need no API token, and that might be tunnels or proxies.
    `store_problem`, if set, explains why it cannot store changes, and so cannot vote. `dial_problem`, if set,
    explains why peers cannot connect to it. `address_problem` is set if its host has lost the address that it
    advertises. `witness_problem` says why it is not a witness, although its settings ask for that.
    """

    node: NodeId
    name: str
    version: str
    at_ms: WallMs
    links: tuple[LinkView, ...] = ()
    runtimes: tuple[RuntimeState, ...] = ()
    disks: tuple[DiskView, ...] = ()
    store_bytes: int = 0
    store_bytes_max: int = 0
    certificate_starts_at_ms: WallMs | None = None
    certificate_ends_at_ms: WallMs | None = None
    is_gossip_sealed: bool = True
    names_problem: str = ""
    tunnel: TunnelReport | None = None
    trusts_all_local_users: bool = False
    engine: ContainerEngine = ContainerEngine()
    store_problem: str = ""
    dial_problem: str = ""
    possible_relays: tuple[str, ...] = ()
    address_problem: str = ""
    witness_problem: str = ""
    model: ModelReport = ModelReport()
    host: HostReport | None = None


class NodeExamination(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's report, or the reason why there is none.

    `clock_offset_ms` is how far its clock is ahead of the observer's, accurate to `clock_error_ms`.
    """

    node: NodeId
    name: str
    report: NodeReport | None = None
    problem: str = ""
    heard_age_ms: int | None = None
    clock_offset_ms: int = 0
    clock_error_ms: int = 0
    is_voter: bool = False


class DoctorReply(msgspec.Struct, frozen=True, kw_only=True):
    """Diagnosis of all nodes. `outlook` describes the effect of a node failure."""

    observation: Observation
    nodes: tuple[NodeExamination, ...]
    findings: tuple[Finding, ...]
    outlook: tuple[str, ...]
