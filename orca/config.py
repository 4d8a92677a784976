"""Node configuration, decoded from `cluster.toml` and the command line. No I/O.

No I/O: the caller reads the file. Each field documents its unit, default and trade-offs.
"""

import enum
import re
from base64 import b64decode
from ipaddress import IPv4Network, ip_address, ip_network
from typing import Final, Literal

import msgspec

from orca.errors import UNREADABLE, InvalidConfigError, InvalidRequestError, Problem
from orca.model.alerts.remedies import RemedyAction
from orca.model.backups.views import BackupSection
from orca.model.network.allowed_hosts import parse_rule
from orca.model.nodes.facts import Transport
from orca.model.nodes.ingress_facts import host_address
from orca.text import decode_text

_CLUSTER_NAME_MAX: Final = 64


class TelemetrySection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Export of metrics, traces and logs to an OpenTelemetry collector. `/metrics` works without it."""

    otlp: str = ""
    """OTLP/HTTP endpoint, such as http://127.0.0.1:4318. Empty disables the export."""

    headers: dict[str, str] = {}
    """Extra request headers, typically for authentication."""

    sample: float = 0.01
    """Fraction of requests that start a trace. Requests with a trace context follow its sampling decision."""

    metrics_every_s: float = 15.0

    logs: bool = False
    """Also export the output of this node's replicas, with their projects' secrets redacted."""

    def __post_init__(self) -> None:
        if self.otlp and not self.otlp.startswith(("http://", "https://")):
            raise ValueError(f"telemetry.otlp is {self.otlp!r}; must be a URL such as http://127.0.0.1:4318")
        if self.logs and not self.otlp:
            raise ValueError("telemetry.logs needs telemetry.otlp, the URL of a collector")
        if not 0 <= self.sample <= 1:
            raise ValueError(f"telemetry.sample is {self.sample:g}; must be between 0 and 1")
        if not self.metrics_every_s >= 1:
            raise ValueError(f"telemetry.metrics_every_s is {self.metrics_every_s:g}; must be at least 1")


class SummarySection(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """`[ai.summary]`: summaries of alerts. Without `url`, the local model writes them and nothing is sent."""

    url: str = ""
    """OpenAI-compatible endpoint (Ollama, vLLM, LiteLLM, llama-server), such as http://127.0.0.1:11434/v1."""

    model: str = ""
    """Model name at the endpoint."""

    key_file: str = ""
    """File with the API key, if one is required. Read on every request."""

    timeout_s: float = 60.0
    """Response timeout, at most 300. Large models are slow without a GPU; the standard alert text does not wait."""

    notify: bool = True
    """Follow the notification of a new alert with the model's summary of all that are firing."""

    def __post_init__(self) -> None:
        if self.url and not self.url.startswith(("http://", "https://")):
            raise ValueError(f"ai.summary.url is {self.url!r}; must be a URL such as http://127.0.0.1:11434/v1")
        if self.url and not self.model:
            raise ValueError("ai.summary.model is required when url is set")
        if not 0 < self.timeout_s <= 300:
            raise ValueError(f"ai.summary.timeout_s is {self.timeout_s:g}; must be above 0 and at most 300")


API_PORT: Final = 6880
GOSSIP_PORT: Final = 7946
MESH_PORT: Final = 6881
TUNNEL_PORT: Final = 6882
HTTP_PORT: Final = 80
HTTP_FALLBACK_PORT: Final = 8080
HTTPS_PORT: Final = 443
HTTPS_FALLBACK_PORT: Final = 8443
SERF_RPC_PORT: Final = 7373
_ACCESS_LOG: Final = re.compile(r"json|combined|(?:(?:json|combined):)?/[^\0]+")


class LogFormat(enum.Enum):
    """Format of the node's log."""

    HUMAN = "human"
    JSON = "json"


def _check_auth_key(name: str, key: str) -> None:
    if key and (key != key.strip() or not key.isprintable()):
        raise ValueError(f"{name} must not contain unprintable characters or leading or trailing spaces")


def _check_address(name: str, host: str) -> None:
    try:
        ip_address(host)
    except ValueError:
        raise ValueError(f"{name} is {host!r}; must be an IP address") from None


SUBNET_PREFIX: Final = 20
"""The size of the subnets that nodes claim from `network.range`."""
AUTOMATIC_RANGES: Final = ("10.48.0.0/12", "172.24.0.0/14", "100.80.0.0/12")
"""The default of `network.range`, then its substitutes for hosts whose routes cover it."""
_UNUSABLE_RANGES: Final = ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "198.18.0.0/15", "224.0.0.0/3")


class _Section(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A table of `cluster.toml`."""


class ReconcilerConfig(_Section, frozen=True):
    """Concurrency, backoff and timeouts of the reconciler."""

    starts_max: int = 8
    """Limit on concurrent prepares and, separately, starts. Starts are CPU-bound; eight was fastest on two cores."""

    backoff_first_s: float = 1.0
    """Delay before the second restart, doubled each time. The first restart is immediate."""

    backoff_max_s: float = 300.0
    """Maximum delay between restarts."""

    backoff_reset_s: float = 60.0
    """Uptime after which a replica's backoff is reset."""

    call_deadline_s: float = 60.0
    """Timeout for a start, stop or remove. A stop also gets the service's `stop_timeout`."""

    prepare_deadline_s: float = 1800.0
    """Timeout for a pull or compilation. Large images on slow links need minutes."""


class SchedulerConfig(_Section, frozen=True):
    """Scheduler settings, used on the leader."""

    revisions_kept: int = 20
    """Revisions kept per service for `orca rollback`."""

    allocations_per_plan: int = 2000
    """Maximum changes per plan, which keeps a command well below the frame limit."""


class StoreConfig(_Section, frozen=True):
    """The node's LMDB store and Raft log."""

    map_bytes_max: int = 1 << 30
    """Size limit of the store and, separately, the Raft log. The store is a sparse file, so unused space is free."""

    events_kept: int = 50_000
    """Events kept on this node for `orca events`."""

    log_entries_kept: int = 5_000
    """Number of entries applied since the last snapshot that triggers log compaction."""

    unused_images_kept_s: float = 3600.0
    """Retention of an image that Orca built or pulled once no revision needs it. It must cover the time from a
    build to its deploy. `inf` keeps every image."""


class _FailoverSection(_Section, frozen=True):
    """The btrfs pool with this node's copies of the projects that fail over. It is created when it is first needed."""

    pool: str = ""
    """A directory or an empty block device. A directory that is not on btrfs gets a preallocated file that grows as
    needed. Default: `pool` in the data directory."""

    file_bytes_max: int = 0
    """Size limit of that file; 0 lets it grow while its disk has room."""

    free_bytes_min: int = 0
    """Space to keep free in that file, which is what an app can reserve at once. Without it, the file takes half of
    its disk's free space, up to 16 GiB."""


class _LogsSection(_Section, frozen=True):
    """The archive of the output of this node's replicas."""

    kept_s: float = 7 * 86400.0
    """Retention. With `inf`, only the disk budget applies."""

    disk_bytes_max: int = 1 << 30
    """Disk budget for the compressed logs of all services."""

    lines_per_s_max: int = 10_000
    """Sustained rate above which a service's lines are dropped from the archive, and counted."""

    def __post_init__(self) -> None:
        for key, least in (("kept_s", 1), ("disk_bytes_max", 1 << 20), ("lines_per_s_max", 1)):
            if not getattr(self, key) >= least:
                raise ValueError(f"logs.{key} is {getattr(self, key)}; must be at least {least}")


class AutoRemediateSection(_Section, frozen=True):
    """Automatic remediation of alerts. The leader's settings apply, so configure all voters alike."""

    actions: tuple[RemedyAction, ...] = ()
    """Allowed actions: `rollback`, `raise-memory`, `scale`, `restart`. Empty disables remediation."""

    after_s: float = 120.0
    """Time an alert must fire first, so that an operator can react and transient problems can clear."""

    per_hour: int = 2
    """Maximum actions per hour. Each service gets at most one, so an ineffective action is not repeated."""

    def __post_init__(self) -> None:
        if RemedyAction.START in self.actions:
            raise ValueError("ai.auto_remediate.actions cannot contain `start`: only an operator may undo a stop")
        if not self.after_s >= 0:
            raise ValueError(f"ai.auto_remediate.after_s is {self.after_s:g}; must be at least 0")
        if not 1 <= self.per_hour <= 100:
            raise ValueError(f"ai.auto_remediate.per_hour is {self.per_hour}; must be between 1 and 100")


class AiSection(_Section, frozen=True):
    """The local language model, which writes summaries of alerts and helps `orca ask`."""

    enabled: bool = True
    """Use the model if llama-cpp-python is installed."""

    model: str = ""
    """Path of a GGUF file. Default: the latest download of `orca model get`."""

    idle_s: float = 120.0
    """Idle time after which the model process exits. Restarting it takes about a second."""

    memory_bytes_max: int | None = None
    """Memory limit of the model process. Default: half of the host's memory."""

    prose: SummarySection = SummarySection()
    auto_remediate: AutoRemediateSection = AutoRemediateSection()
    """Rule-based; needs no model."""

    def __post_init__(self) -> None:
        for key, value in (("idle_s", self.idle_s), ("memory_bytes_max", self.memory_bytes_max)):
            if value is not None and not value > 0:
                raise ValueError(f"ai.{key} is {value:g}; must be positive")


class ClusterSection(_Section, frozen=True):
    """The Raft group, and the cluster's name."""

    voters: int | None = None
    """Number of voters: 1, 3, 5 or 7. Default: based on the cluster size."""

    voter_replace_after_s: float = 60.0
    """Time a voter must be down before it is replaced.

    A value above the reboot time avoids a state transfer; a lower one restores fault tolerance sooner.
    """

    name: str = ""
    """The name in the titles of notifications. Default: after the oldest node."""

    def __post_init__(self) -> None:
        if len(self.name) > _CLUSTER_NAME_MAX or not self.name.isprintable():
            raise ValueError(f"cluster.name must be one line of at most {_CLUSTER_NAME_MAX} printable characters")
        if self.voters is not None and self.voters not in {1, 3, 5, 7}:
            raise ValueError(f"cluster.voters is {self.voters}; must be 1, 3, 5 or 7")
        if not self.voter_replace_after_s > 0:
            raise ValueError(f"cluster.voter_replace_after_s is {self.voter_replace_after_s}; must be positive")


class NetworkSection(_Section, frozen=True):
    """The cluster network, which carries traffic between containers on different hosts."""

    range: str = "10.48.0.0/12"
    """Container addresses. Must be the same on all nodes, and not be used by any network that they reach."""

    transport: Transport = Transport.WIREGUARD
    """Two nodes have a tunnel only if both use the same. `vxlan` is not encrypted, so it needs a trusted network."""

    port: int = TUNNEL_PORT
    """UDP port of the tunnel."""

    egress_allow: tuple[str, ...] = ()
    """Private hosts that the node may contact for project-limited tokens, such as a registry or a git host."""

    def __post_init__(self) -> None:
        for entry in self.egress_allow:
            try:
                if parse_rule(entry).name == "*":
                    raise ValueError("it would allow every address")
            except ValueError as error:
                raise ValueError(
                    f'network.egress_allow has the invalid entry {entry!r}: {error}; use "git.example.com", '
                    '"10.0.0.5:5000" or "10.0.0.0/24"'
                ) from None
        if not 0 < self.port <= 65535:
            raise ValueError(f"network.port is {self.port}; must be between 1 and 65535")
        try:
            parsed = IPv4Network(self.range)
        except ValueError as error:
            raise ValueError(f'network.range is invalid ({error}); use a subnet such as "10.48.0.0/12"') from None
        if parsed.prefixlen > SUBNET_PREFIX:
            raise ValueError(f"network.range {parsed} is too small; each node needs at least a /{SUBNET_PREFIX}")
        if any(parsed.overlaps(IPv4Network(one)) for one in _UNUSABLE_RANGES):
            raise ValueError(f"network.range {parsed} overlaps a reserved range: {', '.join(_UNUSABLE_RANGES)}")


class ApiSection(_Section, frozen=True):
    """API authentication and TLS. The listen address is `api_host` and `api_port`."""

    trust_loopback: bool | Literal["admins"] | None = None
    """The loopback clients that need no token: all, none, or "admins" (root, the node's owner and `admin_group`).

    Default: false unless the API listens only on loopback. Then it is "admins", or true in a cluster that was created
    before that value existed.
    """

    tls: bool | None = None
    """Serve the API over TLS with the node's certificate, which protects tokens. Default: true except on loopback."""

    names: tuple[str, ...] = ()
    """Additional host names of the API: its certificate carries them, and a loopback listener accepts them."""

    push_bytes_max: int = 1 << 30
    """Size limit of a `git push`. The first push to a node includes the whole history."""

    admin_group: str = ""
    """Name or ID of a group whose members need no token on loopback. Implies `trust_loopback = "admins"`."""

    @property
    def identifies_local_users(self) -> bool:
        """Whether these settings select `trust_loopback = "admins"`."""
        return self.trust_loopback == "admins" or bool(self.admin_group)

    def __post_init__(self) -> None:
        if self.admin_group and isinstance(self.trust_loopback, bool):
            raise ValueError(
                f"api.admin_group has no effect with api.trust_loopback = {str(self.trust_loopback).lower()}; "
                'remove one of them, or set api.trust_loopback = "admins"'
            )


class ProxySection(_Section, frozen=True):
    """The ingress proxy. The listen addresses are `http_host`, `http_port` and `https_port`."""

    tls: bool = True
    """Serve HTTPS as well as HTTP. Turn it off if a load balancer terminates TLS."""

    trusted_proxies: tuple[str, ...] = ()
    """Addresses or networks ("10.0.0.0/8") of load balancers in front of this node.

    Their X-Forwarded-For, -Proto and -Host headers are passed on; those of other clients are overwritten.
    """

    access_log: str = ""
    """Access log, off by default. Rotated at 64 MiB, keeping four old files.

    "json" or "combined" writes `access.log` in the data directory. A path writes JSON to that file, and "combined:PATH"
    writes the combined format.
    """

    access_log_queries: bool = False
    """Include query strings in the access log. They often contain passwords and personal data."""

    proxy_protocol: bool = False
    """Require the PROXY protocol (version 1 or 2) from `trusted_proxies`.

    Connections without it are rejected, because their client is unknown.
    """

    not_found_page: str = ""
    """Path of an HTML page shown when no route matches."""

    connections_per_client: int = 1024
    """Connections allowed per client (or IPv6 prefix). 0 means no limit.

    Trusted proxies are exempt.
    """

    workers: int | Literal["auto"] = 1
    """Number of proxy processes, or "auto" for one per core.

    With 1, the proxy runs in the node's process. Workers use more cores, never block the node, and take 50 MB each.
    `connections_per_client` is divided among them.
    """

    stop_timeout_s: float = 8.0
    """Grace period for requests when the node stops or restarts.

    The default is below the 10 s timeout of `docker stop`; raise it for large transfers.
    """

    reload_timeout_s: float = 900.0
    """Further time for open connections after a reload, while the new daemon already serves new ones."""

    def __post_init__(self) -> None:
        if isinstance(self.workers, int) and not 1 <= self.workers <= 64:
            raise ValueError(f'proxy.workers is {self.workers}; must be between 1 and 64, or "auto"')
        if not 0 <= self.stop_timeout_s <= 3600:
            raise ValueError(f"proxy.stop_timeout_s is {self.stop_timeout_s}; must be between 0 and 3600")
        if not 0 <= self.reload_timeout_s <= 86_400:
            raise ValueError(f"proxy.reload_timeout_s is {self.reload_timeout_s}; must be between 0 and 86400")
        if self.proxy_protocol and not self.trusted_proxies:
            raise ValueError("proxy.proxy_protocol requires the load balancers to be listed in proxy.trusted_proxies")
        if self.connections_per_client < 0:
            raise ValueError(f"proxy.connections_per_client is {self.connections_per_client}; must be at least 0")
        if self.access_log and _ACCESS_LOG.fullmatch(self.access_log) is None:
            raise ValueError(
                f'proxy.access_log is {self.access_log!r}; must be "json", "combined", "/path/to/file" or '
                '"combined:/path/to/file"'
            )
        for number, network in enumerate(self.trusted_proxies):
            try:
                ip_network(network)
            except ValueError as error:
                raise ValueError(
                    f"proxy.trusted_proxies[{number}] is {network!r}: {error}; must be an IP address or a "
                    'network such as "10.0.0.0/8"'
                ) from None


class AcmeSection(_Section, frozen=True):
    """ACME challenge settings. The CA is chosen cluster-wide with `orca certs use`."""

    dns_command: tuple[str, ...] = ()
    """Program for DNS-01 challenges, required for wildcards outside managed zones.

    It is called with `add NAME VALUE`, must return once the TXT record is publicly visible, and is later called with
    `remove NAME VALUE`. Configure it on every node, because the current leader places the orders.
    """


class PublicSection(_Section, frozen=True):
    """The node's part in managed DNS and floating IPs, which are set up with `orca address`."""

    addresses: tuple[str, ...] | None = None
    """Addresses to publish in DNS, for a node behind NAT. Empty keeps it out of DNS. Default: its public addresses."""

    floating_ip_command: tuple[str, ...] = ()
    """Program that makes a cloud route a floating IP to this host. It is called with `assign ADDRESS`."""

    def __post_init__(self) -> None:
        for number, text in enumerate(self.addresses or ()):
            if host_address(text) is None:
                raise ValueError(
                    f"public.addresses[{number}] is {text!r}; must be an IP address that other hosts can reach"
                )
        command = self.floating_ip_command
        if command and (not command[0] or any("\0" in word for word in command)):
            raise ValueError('public.floating_ip_command must be a program and its arguments, such as ["/opt/move-ip"]')


class GossipProfile(enum.Enum):
    """Failure detection timing; see `gossip.swim.config`."""

    ORCA = "orca"
    LAN = "lan"
    WAN = "wan"
    LOCAL = "local"


class GossipBackend(enum.Enum):
    """Provider of cluster membership."""

    ORCA = "orca"
    """The node's built-in gossip."""
    SERF = "serf"
    """A Serf agent on the same host."""


class RpcSection(_Section, frozen=True):
    """Serf RPC endpoint for the `serf` CLI. Disabled without a key."""

    key: str = ""
    """Auth key (`serf -rpc-auth`). Anyone who has it can send events and make this node leave."""

    host: str = "127.0.0.1"
    """The key is sent unencrypted, so use a non-loopback address only on a trusted network."""

    port: int = SERF_RPC_PORT

    def __post_init__(self) -> None:
        _check_auth_key("gossip.rpc.key", self.key)
        _check_address("gossip.rpc.host", self.host)
        if not self.key and (self.host, self.port) != ("127.0.0.1", SERF_RPC_PORT):
            raise ValueError(
                f"gossip.rpc at {self.host}:{self.port} requires gossip.rpc.key: anyone who can reach it could "
                "make this node leave"
            )


class AgentSection(_Section, frozen=True):
    """The Serf agent used with gossip.backend = "serf"."""

    host: str = "127.0.0.1"
    """IP address of the agent's RPC endpoint (`-rpc-addr`)."""

    port: int = SERF_RPC_PORT
    key: str = ""
    """The agent's `rpc_auth` key, if any."""

    def __post_init__(self) -> None:
        _check_auth_key("gossip.agent.key", self.key)
        _check_address("gossip.agent.host", self.host)
        if not 0 < self.port <= 65535:
            raise ValueError(f"gossip.agent.port is {self.port}; must be between 1 and 65535")


class GossipSection(_Section, frozen=True):
    """Membership: memberlist and Serf on one port, UDP and TCP."""

    backend: GossipBackend = GossipBackend.ORCA
    """Membership provider. With `serf`, the node uses `agent` and opens no gossip port."""

    host: str = ""
    """Listen address. Default: the node's `listen`."""

    port: int = GOSSIP_PORT
    advertise: str = ""
    """IP address advertised to other members. Default: the node's `advertise`."""

    profile: GossipProfile = GossipProfile.ORCA
    """The default probes twice per second. Use `lan`, Serf's default, in a cluster with many Serf agents."""

    seeds: tuple[str, ...] = ()
    """Additional members to contact: HOST, HOST:PORT or [IPV6]:PORT.

    Use them for plain Serf agents, or when all addresses that the node remembers have changed. Seeds do not admit a
    node to a cluster.
    """

    encrypt: bool = True
    """Encrypt gossip with the cluster's key, which the first node generates and joining nodes receive.

    Can be turned off only on loopback, for Serf agents without a key.
    """

    key: str = ""
    """Key for a new cluster to use instead of generating one: 16, 24 or 32 bytes in base64."""

    rpc: RpcSection = RpcSection()
    agent: AgentSection = AgentSection()

    def __post_init__(self) -> None:
        if self.backend is GossipBackend.SERF:
            self._check_delegation()
        elif self.agent != AgentSection():
            raise ValueError('gossip.agent is set but unused; set gossip.backend = "serf" or remove it')
        elif self.key:
            _check_key(self.key)
        self._check_sealing()

    def _check_sealing(self) -> None:
        for host in (self.host, self.advertise):
            if host and not _is_loopback(host) and not self.encrypt:
                raise ValueError(
                    f"unencrypted gossip on {host} would trust anyone; enable gossip.encrypt or listen only on loopback"
                )
        if not self.encrypt and not self.host:
            raise ValueError('gossip.encrypt is off, so gossip.host must be a loopback address such as "127.0.0.1"')

    def _check_delegation(self) -> None:
        """Reject settings that have no effect when a Serf agent provides membership."""
        if self.host:
            _check_address("gossip.host", self.host)
        if self.key:
            raise ValueError('gossip.key has no effect with gossip.backend = "serf"; use `serf agent -encrypt`')
        if self.rpc.key:
            raise ValueError(
                'gossip.rpc is not available with gossip.backend = "serf"; use the agent\'s RPC port (gossip.agent)'
            )


def _is_local_name(host: str) -> bool:
    """Return whether `host` is a loopback address or "localhost". Other names could resolve to anything."""
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        raise ValueError(f"{host!r} is not an IP address; host names are not supported here") from None


def _check_key(text: str) -> None:
    try:
        length = len(b64decode(text, validate=True))
    except ValueError:
        length = 0
    if length not in {16, 24, 32}:
        raise ValueError("gossip.key must be 16, 24 or 32 bytes in base64")


class NodeConfig(_Section, frozen=True):
    """All settings of `orca up`."""

    data_dir: str = ""
    """State directory. Default: $ORCA_DATA_DIR, else /var/lib/orca for root, else ~/.local/share/orca."""

    name: str = ""
    """Node name. Default: the hostname."""

    api_host: str = "127.0.0.1"
    """API listen address. Remote clients need an API token; see `api`."""

    api_port: int = API_PORT
    http_host: str = "0.0.0.0"  # noqa: S104 - the ingress is public
    http_port: int = HTTP_PORT
    """HTTP ingress port. If the node cannot bind 80 at its first start, it stays on 8080 and reports that."""

    https_port: int = HTTPS_PORT
    """HTTPS ingress port on `http_host`. 443 falls back to 8443 in the same way."""

    port_offset: int = 0
    """Offset added to every port, to run several nodes on one host."""

    labels: dict[str, str] = {}
    log_format: LogFormat = LogFormat.HUMAN
    docker: bool = True
    docker_url: str = ""
    """Docker engine address. Default: DOCKER_HOST or the default socket."""

    listen: str = "0.0.0.0"  # noqa: S104 - nodes authenticate each other
    """IP address on which gossip and mesh listen; 0.0.0.0 and :: mean all interfaces."""

    advertise: str = ""
    """IP address advertised to other nodes. Default: the address of the default route."""

    mesh_port: int = MESH_PORT
    """Port for node-to-node traffic and joins."""

    ai: AiSection = AiSection()
    api: ApiSection = ApiSection()
    proxy: ProxySection = ProxySection()
    acme: AcmeSection = AcmeSection()
    public: PublicSection = PublicSection()
    backup: BackupSection = BackupSection()
    gossip: GossipSection = GossipSection()
    cluster: ClusterSection = ClusterSection()
    network: NetworkSection = NetworkSection()
    reconciler: ReconcilerConfig = ReconcilerConfig()
    scheduler: SchedulerConfig = SchedulerConfig()
    store: StoreConfig = StoreConfig()
    failover: _FailoverSection = _FailoverSection()
    logs: _LogsSection = _LogsSection()
    telemetry: TelemetrySection = TelemetrySection()

    follow_address: bool = False
    """Whether to adopt the host's new address when it loses `advertise`. A detected address is always followed."""

    witness: bool | None = None
    """Only vote, so that two servers can fail over. A witness has no replicas, data, model or ingress.

    If it is unset, a node keeps the role that it has, and a new one is a full node.
    """

    @property
    def trusts_loopback(self) -> bool:
        """Whether any local clients are admins without a token."""
        if self.api.trust_loopback is None:
            return self.api.identifies_local_users or _is_local_name(self.api_host)
        return bool(self.api.trust_loopback)

    @property
    def has_api_tls(self) -> bool:
        """Whether the API's TCP listener uses TLS."""
        return not _is_local_name(self.api_host) if self.api.tls is None else self.api.tls

    @property
    def gossip_offset(self) -> GossipSection:
        """The gossip section with `port_offset` applied to the Serf RPC port."""
        rpc = self.gossip.rpc
        if not (rpc.key and rpc.port and self.port_offset):
            return self.gossip
        shifted = msgspec.structs.replace(rpc, port=rpc.port + self.port_offset)
        return msgspec.structs.replace(self.gossip, rpc=shifted)

    def __post_init__(self) -> None:
        ports = (
            ("api_port", self.api_port),
            ("http_port", self.http_port),
            ("https_port", self.https_port),
            ("mesh_port", self.mesh_port),
            ("network.port", self.network.port),
            ("gossip.port", self.gossip.port),
            ("gossip.rpc.port", self.gossip.rpc.port),
        )
        for key, port in ports:
            if not 0 <= port + self.port_offset <= 65535:
                raise ValueError(f"{key} + port_offset is {port + self.port_offset}; must be between 0 and 65535")
        for host in (self.listen, self.advertise):
            if host:
                _is_loopback(host)
        for key in self.labels:
            if not key or key.startswith("orca."):
                raise ValueError(f"invalid label {key!r}: the name must not be empty or start with `orca.`")


def decode_config(text: bytes, *, filename: str) -> NodeConfig:
    """Decode the TOML document `text`.

    Raises InvalidConfigError, naming the file, for unknown keys, wrong types and values out of range.
    """
    table = "prose"
    try:
        document = msgspec.toml.decode(decode_text(text, filename))
        if isinstance(ai := document.get("ai"), dict) and "summary" in ai:
            if "prose" in ai:
                raise ValueError("[ai.summary] and [ai.prose] are the same table; remove [ai.prose]")
            table, ai["prose"] = "summary", ai.pop("summary")
        return msgspec.convert(document, NodeConfig, str_keys=True)
    except InvalidRequestError as error:
        raise InvalidConfigError(error.message, problems=error.problems, hint=error.hint) from error
    except (*UNREADABLE, ValueError) as error:
        # Name the table as the file spells it.
        message = re.sub(r"^ai\.summary|(?<=`\$\.)ai\.prose", f"ai.{table}", str(error))
        problem = Problem(message=message, file=filename, allowed=_allowed(str(error)))
        raise InvalidConfigError(f"invalid configuration in {filename}: {message}", problems=(problem,)) from error


def _allowed(message: str) -> str:
    """Return the choices of the key that a decoding error names, or else the keys of its table."""
    path = re.search(r" - at `\$\.([^`]*)`$", message)
    table: type[msgspec.Struct] = NodeConfig
    for key in path[1].split(".") if path else ():
        kind = next((one.type for one in msgspec.structs.fields(table) if one.encode_name == key), None)
        if key == "trust_loopback":
            return 'true, false, "admins"'
        if isinstance(kind, type) and issubclass(kind, enum.Enum):
            return ", ".join(f'"{one.value}"' for one in kind)
        if not (isinstance(kind, type) and issubclass(kind, msgspec.Struct)):
            break
        table = kind
    return f"the keys {', '.join(table.__struct_encode_fields__)}"
