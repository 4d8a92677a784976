"""The service spec, in canonical units.

`orca.specs` converts files (TOML, Compose), with values such as `512Mi` and `1m30s`, into this form, which the HTTP API
uses directly. Specs are compared by value.
"""

import enum
import hashlib
import math
from typing import Annotated, Any

import msgspec

from orca.model.compatibility.fields import Since, fields_of
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import DEFAULT_PROJECT, BlobDigest, NodeId, ProjectName, ServiceId, ServiceName, service_id
from orca.model.postgres import PostgresSpec
from orca.model.spec.container_options import ContainerOptions
from orca.model.spec.file_standby import StandbySpec
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.healthcheck import DOCKER_DEFAULTS, Healthcheck
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.network_options import NetworkOptions
from orca.model.spec.rollout import DeploySpec
from orca.model.spec.route_rules import RedirectSpec, RouteRules
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.volume_backup import SavingSpec
from orca.model.units import Bytes, MilliCpu
from orca.model.updates.setting import UpdateSetting

TEMPLATE_DIGITS = 16
FILES_LABEL = "orca.files:"
"""With the target of a mount, this names the label for its tracked files; see `orca.model.sources.sent_files`."""
FOUND_IN_PLACE = " found"
"""Follows the digest in such a label if the replicas already ran with those files."""
BUNDLE_LABEL = "orca.bundle:"
"""With the target of a mount, this names the label for its bundle; see `orca.model.sources.bundle_labels`."""
NO_BUNDLE = "none"


class RuntimeKind(enum.Enum):
    """Runtime that runs a workload."""

    DOCKER = "docker"
    WASM = "wasm"


class PullPolicy(enum.Enum):
    """Policy for pulling an image from its registry."""

    ALWAYS = "always"
    MISSING = "missing"
    NEVER = "never"


class RestartPolicy(enum.Enum):
    """Policy for a workload that exits.

    `always` restarts after any exit, `on-failure` after a non-zero exit code, and `never` makes it a one-time job.
    """

    ALWAYS = "always"
    ON_FAILURE = "on-failure"
    NEVER = "never"


class Protocol(enum.Enum):
    """Transport protocol of a port."""

    TCP = "tcp"
    UDP = "udp"


class MountKind(enum.Enum):
    """Storage behind a mount."""

    VOLUME = "volume"
    BIND = "bind"
    TMPFS = "tmpfs"


class DependencyCondition(enum.Enum):
    """Condition that a dependency must meet before the first replica starts."""

    STARTED = "started"
    HEALTHY = "healthy"
    COMPLETED = "completed"


class ServiceMode(enum.Enum):
    """Whether a service has a fixed replica count or one replica on every eligible node."""

    REPLICATED = "replicated"
    GLOBAL = "global"


class PlacementStrategy(enum.Enum):
    """Whether replicas go to the node with the most free capacity or fill one node at a time."""

    SPREAD = "spread"
    BIN_PACK = "bin-pack"


class WasmWorld(enum.Enum):
    """Calling convention of a module. `AUTO` detects it from the module's imports and exports.

    `COMMAND`: a WASI p1 program run once (a job). `WAGI`: a WASI p1 program run per request, with the request in its
    environment and stdin and the response on stdout. `HTTP`: a WASI p2 component that exports
    `wasi:http/incoming-handler`.
    """

    AUTO = "auto"
    COMMAND = "command"
    WAGI = "wagi"
    HTTP = "http"


class _Value(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Part of a spec: immutable, compared by value and strictly decoded."""


class Ulimit(_Value, frozen=True):
    """A resource limit of the container's processes, `nofile` for example."""

    name: str
    soft: int
    hard: int


class ImageOrigin(_Value, frozen=True):
    """Provenance of a pinned image. A change of it replaces no replica.

    `fingerprint` hashes the layers and configuration for one platform. `node` had the image under its name; it is None
    if a registry resolved the name. A built image has the hash of its `source` and the fingerprints of its `bases`.
    `architectures` are those for which the image exists, and are empty if they are unknown. `version` is what its
    publisher calls it, if it says so.
    """

    fingerprint: str
    node: NodeId | None = None
    source: str = ""
    bases: dict[str, str] = {}
    architectures: tuple[str, ...] = ()
    version: str = ""


class ContainerImage(_Value, frozen=True, tag="container"):
    """A container, run by Docker.

    `command` and `entrypoint` are argument lists; None keeps the image's default. `init` runs a minimal PID 1, so that
    a program without a SIGTERM handler stops immediately instead of after `stop_timeout_s`.

    The cluster fills in `digest` and `volumes` when it resolves `image`: the content identity that every replica of the
    revision runs, and the paths that the image declares with `VOLUME`. It also fills in `origin`, and `data_path`
    for a well-known server that needs one more volume. The API omits all four from responses and ignores them in
    requests.
    """

    image: str
    pull: PullPolicy = PullPolicy.MISSING
    command: tuple[str, ...] | None = None
    entrypoint: tuple[str, ...] | None = None
    user: str | None = None
    working_dir: str | None = None
    hostname: str | None = None
    init: bool = True
    privileged: bool = False
    read_only: bool = False
    cap_add: tuple[str, ...] = ()
    cap_drop: tuple[str, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    shm_bytes: Bytes | None = None
    extra_hosts: tuple[str, ...] = ()
    stop_signal: str | None = None
    digest: str = ""
    volumes: tuple[str, ...] = ()
    origin: ImageOrigin | None = None
    options: ContainerOptions | None = None
    data_path: Annotated[str, Since(9)] = ""


class WasmModule(_Value, frozen=True, tag="wasm"):
    """A WebAssembly module or component, run by wasmtime.

    `module` is its digest and `name` its file name. `request_timeout_s` limits HTTP requests, not commands.
    `allowed_hosts` are its destinations outside the cluster. Without `has_orca_env` it gets no `ORCA_*` identity.
    """

    module: BlobDigest
    name: str = ""
    world: WasmWorld = WasmWorld.AUTO
    args: tuple[str, ...] = ()
    request_timeout_s: float = 30.0
    allowed_hosts: tuple[str, ...] = ()
    has_orca_env: bool = True


type WorkloadSource = ContainerImage | WasmModule


class PortSpec(_Value, frozen=True):
    """A port on which the workload listens.

    `host_port` publishes it on the node, at `host_ip`. Otherwise only the proxy and the project's network can reach it.
    """

    port: int
    protocol: Protocol = Protocol.TCP
    host_port: int | None = None
    host_ip: str = "0.0.0.0"  # noqa: S104 - only when a host port is asked for


class RouteSpec(_Value, frozen=True):
    """Routes requests for `domain` (None for any) under `path` to `port` of this service.

    `strip_path` replaces the prefix with `new_path`. The route matches only requests with one of `methods` and all of
    `headers` (lowercase names; an empty value matches any); other requests fall back to an unconditional route for the
    same path. `redirect` redirects instead of forwarding. `rules` defaults to the service's ingress rules.
    """

    domain: str | None = None
    path: str = "/"
    strip_path: bool = False
    port: int | None = None
    new_path: str = ""
    methods: tuple[str, ...] = ()
    headers: dict[str, str] = {}
    redirect: RedirectSpec | None = None
    rules: RouteRules | None = None

    @property
    def claim(self) -> tuple[str | None, str, tuple[str, ...], tuple[tuple[str, str], ...]]:
        """Key that must be unique across routes: domain, path and conditions."""
        conditions = tuple(sorted(self.headers.items()))
        return self.domain, self.path.rstrip("/") or "/", tuple(sorted(self.methods)), conditions


class HttpCheck(_Value, frozen=True, tag="http"):
    """Passes if a GET of `path` returns 200 to 399 within the probe's timeout."""

    path: str
    port: int | None = None
    host: str | None = None


class TcpCheck(_Value, frozen=True, tag="tcp"):
    """Passes if `port` accepts a connection."""

    port: int | None = None


class ExecCheck(_Value, frozen=True, tag="exec"):
    """Passes if `command`, run in the workload, exits with code 0."""

    command: tuple[str, ...]


type HealthCheck = HttpCheck | TcpCheck | ExecCheck


class ProbeSpec(_Value, frozen=True):
    """A health check with its interval, timeout and thresholds."""

    check: HealthCheck
    interval_s: float = 5.0
    timeout_s: float = 2.0
    initial_delay_s: float = 0.0
    success_threshold: int = 1
    failure_threshold: int = 3


class Reservation(_Value, frozen=True):
    """CPU and memory of a node that the scheduler keeps for one replica."""

    cpu_milli: MilliCpu = MilliCpu(0)
    memory_bytes: Bytes = Bytes(0)


class Resources(_Value, frozen=True):
    """Resource limits of one replica. None is unlimited.

    The replica reserves its limits, unless `reserved` says what it reserves instead.
    """

    cpu_milli: MilliCpu | None = None
    memory_bytes: Bytes | None = None
    pids_max: int | None = None
    gpu: GpuRequest | None = None
    reserved: Annotated[Reservation | None, Since(9)] = None

    @property
    def reservation(self) -> Reservation:
        """What the replica needs to be free on its node."""
        if self.reserved is not None:
            return self.reserved
        return Reservation(cpu_milli=self.cpu_milli or MilliCpu(0), memory_bytes=self.memory_bytes or Bytes(0))

    def reserving(self, reservation: Reservation | None) -> Resources:
        """Return the same limits with `reservation`, cut to fit them. With None, they are reserved themselves."""
        plain = msgspec.structs.replace(self, reserved=None)
        if reservation is None:
            return plain
        cpu, memory = reservation.cpu_milli, reservation.memory_bytes
        usable = Reservation(
            cpu_milli=min(cpu, self.cpu_milli or cpu), memory_bytes=min(memory, self.memory_bytes or memory)
        )
        # Specs are compared by value, and earlier releases can read one that leaves the field unset.
        return plain if usable == plain.reservation else msgspec.structs.replace(self, reserved=usable)


class MountSpec(_Value, frozen=True):
    """A persistent `volume`, a host path (`bind`) or a `tmpfs`.

    `source` is the volume name or absolute host path, and is empty for `tmpfs`. A `shared` source has the same files on
    every node (NFS). `is_data` is false for files that need no protection, such as a cache. A bind with `content` is
    shipped with the revision (`orca.model.spec.config_bundle`); its `source` is then only a label. A missing bind
    directory is created unless it `must_exist`.
    """

    target: str
    kind: MountKind = MountKind.VOLUME
    source: str = ""
    read_only: bool = False
    size_bytes: Bytes | None = None
    shared: bool = False
    is_data: bool = True
    must_exist: bool = False
    content: BlobDigest | None = None
    options: MountOptions | None = None


class FileSpec(_Value, frozen=True):
    """A small file mounted read-only at `target`: `content`, a `secret`, or a singleton's fencing token.

    Exactly one of the three is set. Secret files are kept in memory, never on disk.
    """

    target: str
    content: BlobDigest | None = None
    secret: str | None = None
    is_fence: bool = False
    mode: int = 0o444
    uid: int = 0
    gid: int = 0


class DependencySpec(_Value, frozen=True):
    """Dependency on `service` in the same project, which must meet `condition` first.

    Unless it `is_required`, the wait also ends when that service fails or is absent. With `restarts`, a deploy or
    restart that replaces that service's replicas replaces this one's too.
    """

    service: ServiceName
    condition: DependencyCondition = DependencyCondition.STARTED
    is_required: bool = True
    restarts: bool = False


class RestartSpec(_Value, frozen=True):
    """Restart policy. `attempts_max` limits consecutive attempts with `on-failure`.

    With `may_finish`, the workload is a service whatever the policy, but a replica that exits with code 0 by itself is
    complete. Compose needs this, because its files do not say whether a container is a server or a one-shot.
    """

    policy: RestartPolicy = RestartPolicy.ALWAYS
    attempts_max: int | None = None
    may_finish: bool = False


class Preference(_Value, frozen=True):
    """Adds `weight`, which may be negative, to the score of nodes that satisfy the expression `match`."""

    match: str
    weight: int = 50


class PlacementSpec(_Value, frozen=True):
    """Placement constraints and preferences.

    A node must match all `labels` and `constraints` (`orca.model.nodes.placement_constraint`) and, if set, the name or
    ID `node`. It must run a replica of every service in `beside` and none in `apart_from`, both in the same project.
    `copies_per_node_max` (`replicas_per_node_max` in files) limits the replicas per node.

    Replicas are spread evenly over the values of the label `spread`. Ties are broken by `prefer`, then `strategy`.
    Without `rebalance`, a healthy replica is never moved to improve its placement.

    New replicas go to nodes that can run `architecture`, which is Compose's `platform`. Unlike a constraint, it moves
    no running replica, and does not release a service from the host that it is tied to.
    """

    labels: dict[str, str] = {}
    node: str | None = None
    spread: str | None = None
    constraints: tuple[str, ...] = ()
    prefer: tuple[Preference, ...] = ()
    strategy: PlacementStrategy = PlacementStrategy.SPREAD
    beside: tuple[ServiceName, ...] = ()
    apart_from: tuple[ServiceName, ...] = ()
    copies_per_node_max: int | None = None
    rebalance: bool = True
    architecture: str | None = None


class DisconnectSpec(_Value, frozen=True):
    """Handling of replicas on an unreachable node.

    They are replaced after `replace_after_s`, or never if that is None. A node that has lost contact with the Raft
    group for `stop_after_s` stops its own replicas; with None it keeps them.
    """

    replace_after_s: float | None = 3.0
    stop_after_s: float | None = None


class SingletonSpec(_Value, frozen=True):
    """Guarantees at most one running replica in the cluster, using a lease of `lease_s`.

    If the replica's node cannot renew the lease, it stops the replica before the lease expires. No other node starts
    one until then.
    """

    lease_s: float = 15.0

    @property
    def stop_s(self) -> float:
        """Maximum time before lease expiry at which the replica is told to stop."""
        return self.lease_s / 3


DEFAULT_PRIORITY = 50
"""Priority from 0 to 100. When capacity is short, higher priorities are placed first.

A service with `preempts` also evicts replicas whose priority is at least `PREEMPTION_DISTANCE` lower.
"""
PREEMPTION_DISTANCE = 10


class MissedRun(enum.Enum):
    """Handling of a run whose time passed while the cluster could not start it."""

    SKIP = "skip"
    RUN = "run"


class OverlapPolicy(enum.Enum):
    """Handling of a run that is due while the previous one is still running."""

    FORBID = "forbid"
    ALLOW = "allow"
    REPLACE = "replace"


class ScheduleSpec(_Value, frozen=True):
    """Runs the service on a cron schedule, after events, or both.

    `cron` has five fields (`orca.specs.cron_schedule`) and uses `time_zone`. `events` are event kinds, with `*` as a
    wildcard (`orca.specs.event_trigger`). A run is stopped after `timeout_s`.
    """

    cron: str = ""
    events: tuple[str, ...] = ()
    time_zone: str = "UTC"
    missed: MissedRun = MissedRun.SKIP
    overlap: OverlapPolicy = OverlapPolicy.FORBID
    timeout_s: float | None = None


class LogSpec(_Value, frozen=True):
    """Log retention per replica on its node."""

    file_bytes_max: Bytes = Bytes(10 * 2**20)
    files_max: int = 3


class ServiceSpec(_Value, frozen=True):
    """Complete specification of a service.

    The cluster fills in four fields at a deploy, and ignores them in requests. `relayed_ports` are the published TCP
    ports that the ingress serves instead of the replica's runtime. A server that `has_append_only_file` is started
    with its setting from `write_settings`. `holds_calls` and `is_tunnel` have no effect: they remain because
    releases before 0.7.0 have stored them.
    """

    name: ServiceName
    source: WorkloadSource
    project: ProjectName = DEFAULT_PROJECT
    replicas: int = 1
    ports: tuple[PortSpec, ...] = ()
    routes: tuple[RouteSpec, ...] = ()
    startup: ProbeSpec | None = None
    readiness: ProbeSpec | None = None
    liveness: ProbeSpec | None = None
    env: dict[str, str] = {}
    resources: Resources = Resources()
    mounts: tuple[MountSpec, ...] = ()
    files: tuple[FileSpec, ...] = ()
    networks: tuple[str, ...] = ("default",)
    aliases: tuple[str, ...] = ()
    internal: bool = False
    restart: RestartSpec = RestartSpec()
    stop_timeout_s: float = 10.0
    drain_timeout_s: float = 10.0
    ingress: IngressSpec = IngressSpec()
    labels: dict[str, str] = {}
    placement: PlacementSpec = PlacementSpec()
    mode: ServiceMode = ServiceMode.REPLICATED
    priority: int = DEFAULT_PRIORITY
    preempts: bool = False
    disconnect: DisconnectSpec = DisconnectSpec()
    deploy: DeploySpec = DeploySpec()
    depends_on: tuple[DependencySpec, ...] = ()
    log: LogSpec = LogSpec()
    schedule: ScheduleSpec | None = None
    singleton: SingletonSpec | None = None
    scale: ScaleSpec | None = None
    backup: SavingSpec | None = None
    network: NetworkOptions | None = None
    healthcheck: Healthcheck | None = None
    standby: StandbySpec | None = None
    postgres: PostgresSpec | None = None
    failover: FailoverSpec | None = None
    relayed_ports: tuple[int, ...] = ()
    has_append_only_file: bool = False
    holds_calls: bool = False
    is_tunnel: bool = False
    updates: UpdateSetting | None = None

    @property
    def id(self) -> ServiceId:
        """`<project>/<name>`."""
        return service_id(self.project, self.name)

    @property
    def runtime(self) -> RuntimeKind:
        """The runtime that runs this service."""
        return RuntimeKind.WASM if isinstance(self.source, WasmModule) else RuntimeKind.DOCKER

    @property
    def instances(self) -> int:
        """The number of replicas, including the standbys of a replicated database."""
        return self.replicas if self.postgres is None else self.replicas * (1 + self.postgres.standbys)

    @property
    def main_port(self) -> int | None:
        """Default port for routes and probes."""
        return self.ports[0].port if self.ports else None

    @property
    def is_global(self) -> bool:
        """Whether the service runs on every node, ignoring `replicas`."""
        return self.mode is ServiceMode.GLOBAL

    @property
    def fails_over(self) -> bool:
        """Whether it asks for failover, and not only for history."""
        return self.failover is not None and self.failover.fails_over

    @property
    def is_job(self) -> bool:
        """Whether the workload is expected to exit."""
        ends = self.restart.policy is not RestartPolicy.ALWAYS and not self.restart.may_finish
        return ends or self.schedule is not None

    @property
    def may_complete(self) -> bool:
        """Whether a replica can exit for good."""
        return self.is_job or self.restart.may_finish

    def is_relayed(self, port: PortSpec) -> bool:
        """Return whether the ingress serves `port`, instead of the replica's runtime."""
        return port.protocol is Protocol.TCP and port.host_port in self.relayed_ports

    def as_written(self) -> ServiceSpec:
        """Return the spec without the fields that the cluster fills in."""
        ingress = self.ingress
        if ingress.automatic_domains:
            ingress = msgspec.structs.replace(ingress, automatic_domains=())
        return msgspec.structs.replace(
            self, ingress=ingress, relayed_ports=(), has_append_only_file=False, holds_calls=False, is_tunnel=False
        )


def blobs_of(spec: ServiceSpec) -> tuple[BlobDigest, ...]:
    """Return the blobs that `spec` references."""
    files = tuple(file.content for file in spec.files if file.content is not None)
    files += tuple(mount.content for mount in spec.mounts if mount.content is not None)
    sent = (value for name, value in spec.labels.items() if name.startswith(FILES_LABEL))
    files += tuple(BlobDigest(value.removesuffix(FOUND_IN_PLACE)) for value in sent)
    bundles = (value for name, value in spec.labels.items() if name.startswith(BUNDLE_LABEL))
    files += tuple(BlobDigest(value) for value in bundles if value != NO_BUNDLE)
    return (spec.source.module, *files) if isinstance(spec.source, WasmModule) else files


def plain_probes(healthcheck: Healthcheck | None) -> dict[str, ProbeSpec]:
    """Return the probes, by field name, that stood for `healthcheck` before specs had that field.

    They are part of the template of existing replicas, so they must not change.
    """
    if healthcheck is None or not healthcheck.command:
        return {}
    full = healthcheck.over(DOCKER_DEFAULTS)

    def probe(interval_s: float, failures: int) -> ProbeSpec:
        return ProbeSpec(
            check=ExecCheck(command=full.command),
            interval_s=min(max(interval_s, 0.1), 86400.0),
            timeout_s=min(max(full.timeout_s, 0.01), 3600.0),
            failure_threshold=min(failures, 10_000),
        )

    probes = dict.fromkeys(("readiness", "liveness"), probe(full.interval_s, full.retries))
    if full.start_period_s > 0:
        interval_s = healthcheck.start_interval_s or min(full.interval_s, full.start_interval_s)
        probes["startup"] = probe(interval_s, math.ceil(full.start_period_s / max(interval_s, 0.1)) + full.retries)
    return probes


def without_lifecycle_options(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with probes for its healthcheck, and without the options that stored templates leave out."""
    replace = msgspec.structs.replace
    probes = {name: getattr(spec, name) or probe for name, probe in plain_probes(spec.healthcheck).items()}
    return replace(
        spec,
        **probes,
        healthcheck=None,
        restart=replace(spec.restart, may_finish=False),
        depends_on=tuple(replace(one, is_required=True, restarts=False) for one in spec.depends_on),
    )


def without_reservation(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` as one that reserves its limits."""
    return msgspec.structs.replace(spec, resources=spec.resources.reserving(None))


_NOT_IN_TEMPLATE = (
    *("replicas", "routes", "placement", "deploy", "depends_on", "drain_timeout_s", "restart", "ingress"),
    *("mode", "priority", "preempts", "disconnect", "schedule", "scale", "backup", "standby", "failover"),
    *("holds_calls", "is_tunnel", "updates"),
)


def canonical(value: Any) -> Any:
    """Convert `value` to builtins, omitting defaults, so that equal specs give equal results.

    msgspec's `omit_defaults` compares most defaults by identity, so an explicit 10.0 would differ from a default 10.0.
    """
    if isinstance(value, msgspec.Struct):
        plain: dict[str, Any] = {}
        tag = type(value).__struct_config__.tag
        if tag is not None:
            plain["type"] = tag
        for field in fields_of(type(value)):
            inner = getattr(value, field.name)
            if inner != field.default:
                plain[field.name] = canonical(inner)
        return plain
    if isinstance(value, tuple):
        return [canonical(inner) for inner in value]
    if isinstance(value, dict):
        return {key: canonical(inner) for key, inner in value.items()}
    return value.value if isinstance(value, enum.Enum) else value


def template_of(spec: ServiceSpec) -> bytes:
    """Return the canonical bytes, for hashing, of the settings that a running replica depends on.

    Specs with equal templates need no new replicas: they differ only in scale, routes, placement or rollout settings.
    """
    spec = without_reservation(spec)  # only the scheduler reads it
    plain = canonical(without_lifecycle_options(spec))  # a node applies the other changes to a running replica
    for key in _NOT_IN_TEMPLATE:
        plain.pop(key, None)
    plain["source"].pop("origin", None)
    if spec.postgres is not None:
        plain["postgres"] = {}  # only the scheduler reads its settings
    for mount in plain.get("mounts", ()):
        for key in ("shared", "is_data", "must_exist"):  # a running replica does not depend on these
            mount.pop(key, None)
    for name, value in spec.labels.items():
        if name.startswith(FILES_LABEL) and value.endswith(FOUND_IN_PLACE):
            del plain["labels"][name]
    if not plain.get("labels"):
        plain.pop("labels", None)
    return msgspec.json.encode(plain, order="deterministic")


def template_hash(spec: ServiceSpec) -> str:
    """Return 16 hex digits that identify the parts of `spec` that a running replica depends on."""
    return hashlib.sha256(template_of(spec)).hexdigest()[:TEMPLATE_DIGITS]
