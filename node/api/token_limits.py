"""Record what each spec field lets a project-limited token reach. No I/O.

The node denies fields by reading `LIMITS`, and a test fails for a field that it lacks. A route declares its own limit,
as the `Scope` of its `Permission`. `python -m tests.unit.docs.token_limits` writes the rows into the security page.
"""

import enum
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from orca.model.deploys.requests import DeployRequest
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.images.build import BuildOptions
from orca.model.images.build_request import ImageBuild
from orca.model.images.registry_credentials import RegistryCredentials
from orca.model.network.allowed_hosts import private_entries
from orca.model.postgres import PostgresSpec
from orca.model.previews import CopyRequest
from orca.model.sources.directories import Checkout, Permissions, Seed
from orca.model.sources.variables import Choices, Definition, ProjectVariables, RememberedFile, TrackedValue
from orca.model.spec.container_options import BlockIo, ContainerOptions, DeviceRequest, Hook
from orca.model.spec.file_standby import StandbySpec
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.ingress import IngressSpec, RelayedPort, TlsSpec
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.network_options import AddressPool, NetworkAttachment, NetworkDefinition, NetworkOptions
from orca.model.spec.rollout import DeploySpec, JobSpec
from orca.model.spec.route_rules import AskSpec, RateSpec, RedirectSpec, RouteRules
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import (
    ContainerImage,
    DependencySpec,
    DisconnectSpec,
    ExecCheck,
    FileSpec,
    HttpCheck,
    ImageOrigin,
    LogSpec,
    MountKind,
    MountSpec,
    PlacementSpec,
    PortSpec,
    Preference,
    ProbeSpec,
    Reservation,
    Resources,
    RestartSpec,
    RouteSpec,
    ScheduleSpec,
    ServiceSpec,
    SingletonSpec,
    TcpCheck,
    Ulimit,
    WasmModule,
)
from orca.model.spec.volume_backup import SavingSpec
from orca.model.updates.progress import RehearsalRequest
from orca.model.updates.setting import UpdateSetting

_DEFAULT_CAPABILITIES: Final = frozenset(
    {
        *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "NET_RAW"),
        *("SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    }
)
"""Docker's default capabilities. Hardened specs drop all capabilities and add some of these back."""
_CONFINING: Final = r"no-new-privileges([:=].*)?|apparmor[:=]docker-default|seccomp[:=]builtin"


class Reach(enum.Enum):
    """How far a field or route takes a project-limited token."""

    OWN = "own"
    """Only to its own projects, by construction."""
    CHECKED = "checked"
    """To names or addresses that others have too, so the node checks each use against the cluster's state."""
    SHARED = "shared"
    """To something that all projects have in common."""
    KEPT = "kept"
    """Denied, unless a service of the project already has the same setting."""
    DENIED = "denied"


@dataclass(frozen=True)
class Limit:
    """One row of the security page, and the fields that it covers, as names separated by spaces.

    A denied field is allowed at its default. With an entry in `only`, just the values (or list elements) that it
    accepts are denied. It may return the words for the error message.
    """

    reach: Reach
    subject: str
    text: str
    fields: Mapping[type[msgspec.Struct], str] = field(default_factory=dict)
    only: Mapping[str, Callable[[Any], bool | str]] = field(default_factory=dict)


def _is_host(mode: str) -> bool:
    return mode == "host"


def _host_bind(mount: MountSpec) -> bool | str:
    return mount.kind is MountKind.BIND and mount.content is None and f"bind mount of {mount.source}"


LIMITS: Final = (
    Limit(
        Reach.OWN,
        "Services",
        "Deploy, plan, push, scale, stop, restart, promote, roll back and remove them, and lock their project",
        fields={
            DeployRequest: "specs prune keep note lock keep_images has_secret_values builds ticket host_binds "
            "plan accepts_harm "
            "rehearsal seeds",
            Seed: "digest archive checkout",  # it fills only a bind mount, which is denied, or a preview's volume
            Checkout: "name manifests equals_seed permissions",
            Permissions: "uid gid mode is_deliberate",
            RehearsalRequest: "check downtime_s exempt budget_bytes allows_outgoing",
            ServiceSpec: "name project source ports routes restart stop_timeout_s drain_timeout_s ingress labels "
            "disconnect deploy depends_on log schedule singleton backup postgres network files updates",
            UpdateSetting: "mode at wait_s check downtime_s exempt budget_bytes allows_outgoing",
            RestartSpec: "policy attempts_max may_finish",
            DisconnectSpec: "replace_after_s stop_after_s",
            DependencySpec: "service condition is_required restarts",
            DeploySpec: "strategy canary_copies canary_percent canary_steps auto_promote_s keep_old_s auto_rollback "
            "order max_surge max_unavailable min_healthy_time_s deadline_s before after before_timeout_s "
            "allows_overlap",
            JobSpec: "command service",
            ScheduleSpec: "cron time_zone missed overlap timeout_s",
            SingletonSpec: "lease_s",
            PostgresSpec: "standbys prefer is_strict rebuild_after_s",
            SavingSpec: "before",
        },
    ),
    Limit(
        Reach.OWN,
        "Replicas",
        "Set their command, user, probes, hooks and unprivileged options; run commands in them, copy files and forward "
        "ports",
        fields={
            ContainerImage: "command entrypoint user working_dir hostname init read_only cap_drop ulimits stop_signal "
            "options",
            ContainerOptions: "sysctls group_add domainname tty stdin_open log_options post_start pre_stop",
            Hook: "command user working_dir environment",
            Ulimit: "soft hard",
            WasmModule: "name world args request_timeout_s has_orca_env",
            FileSpec: "target is_fence mode uid gid",
            ServiceSpec: "startup readiness liveness healthcheck",
            ProbeSpec: "check interval_s timeout_s initial_delay_s success_threshold failure_threshold",
            HttpCheck: "path port host",
            TcpCheck: "port",
            ExecCheck: "command",
            Healthcheck: "command interval_s timeout_s retries start_period_s start_interval_s restarts",
        },
    ),
    Limit(
        Reach.OWN,
        "Storage",
        "Mount the project's volumes, a tmpfs and shipped files; back up, restore and remove those volumes, and let "
        "them fail over",
        fields={
            ServiceSpec: "failover has_append_only_file holds_calls is_tunnel",
            FailoverSpec: "standbys prefer is_strict hold_timeout_s snapshot_every_s rebuild_after_s "
            "verify_every_s history disposable",
            HistorySpec: "keep_s bytes_max",
            MountSpec: "target kind source read_only shared is_data must_exist options",
            MountOptions: "no_copy selinux tmpfs",
        },
    ),
    Limit(
        Reach.OWN,
        "Networks",
        "Create the project's networks, and choose aliases, links and DNS servers in them",
        fields={
            ServiceSpec: "networks aliases internal",
            NetworkOptions: "definitions attachments links",
            NetworkDefinition: "external internal enable_ipv6 labels",
            NetworkAttachment: "aliases ipv4_address ipv6_address link_local_ips mac_address",
            ContainerImage: "extra_hosts",
            ContainerOptions: "dns dns_search dns_opt mac_address",
            PortSpec: "port protocol",
        },
    ),
    Limit(
        Reach.OWN,
        "Ingress rules",
        "Set limits, headers, error pages and balancing for the requests that its routes receive",
        fields={
            RouteSpec: "strip_path port new_path rules",
            RouteRules: "timeout_s body_bytes_max allow deny rate total_rate client_max ask request_headers "
            "response_headers security_headers compress sticky hold",
            RateSpec: "requests per_s burst",
            AskSpec: "headers",
            RedirectSpec: "to is_permanent keeps_path",
            IngressSpec: "queue_timeout_s queue_max https declines_redirect rules protocol proxy_protocol pages "
            "balance slow_start_s copy_max has_breaker unheld_ports unheld_calls tunnel",
            RelayedPort: "port",
        },
    ),
    Limit(
        Reach.OWN,
        "Monitoring",
        "Read the status, revisions, logs, metrics, events, routes, certificates and quota of its projects; "
        "acknowledge, resolve and silence their alerts; `doctor --if-lost` for them",
    ),
    Limit(
        Reach.CHECKED,
        "Domains",
        "No route, redirect, certificate or TLS passthrough that [overlaps another project](#domains)",
        fields={
            RouteSpec: "domain path methods headers redirect",
            IngressSpec: "tls acme uses_ingress_ca automatic_domains passes_tls preview_header",
        },
    ),
    Limit(
        Reach.CHECKED,
        "Ports",
        "No published port and no ingress `tcp` or `udp` port that another project or Orca itself uses. Any other port "
        "can be [opened to everyone](networking.md#published-ports)",
        fields={
            PortSpec: "host_port host_ip",
            IngressSpec: "tcp udp",
            RelayedPort: "listen",
            ServiceSpec: "relayed_ports",
        },
    ),
    Limit(
        Reach.CHECKED,
        "Secrets",
        "Sets those of its projects. Its services can also read **every cluster-wide secret**, but none of "
        "[Orca's own](secrets.md#orcas-own-secrets)",
        fields={
            DeployRequest: "secrets credentials variables",
            ProjectVariables: "environment files variable_files is_complete contents choices tracked senders "
            "first_checkout",
            Definition: "name template kind by_hand",
            RememberedFile: "content mode owner is_ignored",
            Choices: "files directory profiles replaced_name",
            TrackedValue: "deployed committed editor is_credential",
            ServiceSpec: "env",
            FileSpec: "secret",
            TlsSpec: "certificate key",
            RouteRules: "users",
        },
    ),
    Limit(
        Reach.CHECKED,
        "Images",
        "No image that another project built or pulled with its own login, unless the registry grants access. Sets the "
        "registry logins of its projects, and uses the cluster's",
        fields={
            DeployRequest: "logins",
            RegistryCredentials: "username password identity_token",
            ContainerImage: "image pull digest volumes data_path origin",
            ImageOrigin: "fingerprint node source bases architectures version",
        },
    ),
    Limit(
        Reach.CHECKED,
        "Builds",
        "Only under the project's image names, and [without downloads by the engine]"
        "(images.md#builds-with-a-project-limited-token). The build cache is shared",
        fields={
            ImageBuild: "tag dockerfile target args logins options project is_confined registries ticket claim",
            BuildOptions: "dockerfile_text url named_contexts local_contexts secrets ssh_keys extra_hosts ulimits "
            "no_cache_stages labels tags no_cache pull platform cache_from shm_bytes",
        },
    ),
    Limit(
        Reach.CHECKED,
        "Requests by the node",
        "`forward_auth`, webhook repositories, registries and `allowed_hosts` reach only [public addresses](egress.md) "
        "that are not a node's, and what an admin has approved. `forward_auth` also reaches the project's services",
        fields={AskSpec: "url"},
    ),
    Limit(
        Reach.CHECKED,
        "Webhooks",
        "Only on a domain of its projects. A webhook deploys with the limits of the token that created it",
    ),
    Limit(
        Reach.CHECKED,
        "Previews",
        "Has the [previews named `PROJECT--LABEL`](previews.md#previews-of-a-team) of its projects. Creates, extends "
        "or opens up any other preview only if it has both that project and its source",
        fields={DeployRequest: "copy", CopyRequest: "source at_ms expires_s allows budget_bytes"},
    ),
    Limit(
        Reach.CHECKED,
        "Existing volumes",
        "An [external or named Docker volume](storage.md#existing-docker-volumes) only after an unlimited deploy has "
        "linked it",
        fields={MountOptions: "engine_name is_external"},
    ),
    Limit(
        Reach.SHARED,
        "Capacity",
        "Any node, and its CPU, memory, disk and unreserved GPUs. A [quota](scheduling.md#quotas) limits CPU, memory "
        "and replicas",
        fields={
            ServiceSpec: "replicas mode priority resources placement scale",
            Resources: "cpu_milli memory_bytes pids_max gpu reserved",
            Reservation: "cpu_milli memory_bytes",
            GpuRequest: "count model memory_bytes",
            PlacementSpec: "labels node spread constraints prefer strategy beside apart_from copies_per_node_max "
            "rebalance architecture",
            Preference: "match weight",
            ScaleSpec: "copies_max copies_min cpu_percent answers_per_s idle_s",
            ContainerImage: "shm_bytes",
            ContainerOptions: "memswap_limit mem_swappiness mem_reservation cpu_shares cpu_period cpu_quota cpuset "
            "blkio_config storage_opt",
            BlockIo: "weight weight_device device_read_bps device_write_bps device_read_iops device_write_iops",
            MountSpec: "size_bytes",
            LogSpec: "file_bytes_max files_max",
        },
    ),
    Limit(
        Reach.SHARED,
        "Cluster facts",
        "The names, addresses and health of nodes, the quorum and the CA certificate. Event-triggered jobs also get "
        "the events of nodes, and a preemption names the services on both sides",
        fields={ScheduleSpec: "events"},
    ),
    Limit(
        Reach.SHARED,
        "Uploads and request IDs",
        "A module or shipped file is open to whoever knows its SHA-256, so keep passwords in secrets. A request ID "
        "belongs to its token",
        fields={DeployRequest: "request_id", WasmModule: "module", FileSpec: "content", MountSpec: "content"},
    ),
    Limit(
        Reach.SHARED,
        "Dashboard",
        "Its pages and the API reference. A session has the limits of its token",
    ),
    Limit(
        Reach.KEPT,
        "Precedence",
        "`preempts`, which evicts the replicas of other projects, and the `rtprio` and `nice` ulimits",
        fields={ServiceSpec: "preempts", Ulimit: "name"},
        only={"name": lambda name: name in {"rtprio", "nice"} and f"ulimit {name}"},
    ),
    Limit(
        Reach.DENIED,
        "Files and devices",
        "Host bind mounts, mount `propagation`, a volume's `driver` and its options, `devices`, `device_cgroup_rules`, "
        "`use_api_socket`, and `gpus` that are shared instead of reserved",
        fields={
            ServiceSpec: "mounts",
            MountOptions: "driver driver_options propagation",
            ContainerOptions: "devices device_cgroup_rules use_api_socket gpus",
            DeviceRequest: "driver count device_ids capabilities options",
        },
        only={"mounts": _host_bind},
    ),
    Limit(
        Reach.DENIED,
        "Privileges",
        "`privileged` (also in hooks), `cap_add` beyond Docker's defaults, `security_opt` other than "
        "`no-new-privileges` and Docker's default profiles, an `oci_runtime` other than `runc`, `annotations`, a "
        "`log_driver`, and a build's `entitlements`",
        fields={
            ContainerImage: "privileged cap_add",
            Hook: "privileged",
            ContainerOptions: "security_opt oci_runtime annotations log_driver",
            BuildOptions: "entitlements",
        },
        only={
            "cap_add": lambda name: name.upper().removeprefix("CAP_") not in _DEFAULT_CAPABILITIES,
            "security_opt": lambda text: not re.fullmatch(_CONFINING, text),
            "oci_runtime": lambda name: name != "runc",
        },
    ),
    Limit(
        Reach.DENIED,
        "Namespaces",
        "`host` in `pid`, `ipc`, `uts`, `userns_mode` or `cgroup`; `cgroup_parent`",
        fields={ContainerOptions: "pid ipc uts userns_mode cgroup cgroup_parent"},
        only={"pid": _is_host, "ipc": _is_host, "cgroup": _is_host},
    ),
    Limit(
        Reach.DENIED,
        "Priority",
        "`oom_kill_disable`, a negative `oom_score_adj`, `cpu_rt_period`, `cpu_rt_runtime`",
        fields={ContainerOptions: "oom_kill_disable oom_score_adj cpu_rt_period cpu_rt_runtime"},
        only={"oom_score_adj": lambda score: score < 0},
    ),
    Limit(
        Reach.DENIED,
        "Host networks",
        "`network_mode` `host` or `bridge`, a build's `network` other than `default` and `none`, a network with a "
        "`name` (so every external one), a network's `driver`, `driver_opts` and `ipam`, and private addresses in "
        "`allowed_hosts`",
        fields={
            NetworkOptions: "mode",
            BuildOptions: "network",
            NetworkDefinition: "name driver driver_opts pools ipam_driver ipam_options",
            AddressPool: "subnet ip_range gateway aux_addresses",
            NetworkAttachment: "driver_opts",
            WasmModule: "allowed_hosts",
        },
        only={
            "mode": lambda mode: mode in {"host", "bridge"} and f"network_mode {mode}",
            "network": lambda name: name != "none",
            "name": lambda name: f"shared network {name}",
            "allowed_hosts": lambda entry: any(private_entries((entry,))) and f"allowed host {entry}",
        },
    ),
    Limit(
        Reach.DENIED,
        "Cluster-wide reads",
        "`doctor`, `audit`, `/metrics`, a node's details, and the lists of tokens, backups, channels, custom alert "
        "rules and Compose projects",
    ),
    Limit(
        Reach.DENIED,
        "Public address",
        "DNS zones and floating IPs. A domain that the token adds gets records and DNS challenges only once an admin "
        "shares or adopts it",
    ),
    Limit(
        Reach.DENIED,
        "Administration",
        "Changes to nodes, tokens, keys, CAs, quotas, shared domains, channels and alert rules; cluster backups, "
        "volume moves and file standbys, switchovers, and adopting a Compose project",
        fields={ServiceSpec: "standby", StandbySpec: "to every_s max_pause_s"},
    ),
)

BY_FIELD: Final = {
    (kind, name): limit for limit in LIMITS for kind, names in limit.fields.items() for name in names.split()
}
_UNLISTED: Final = Limit(Reach.DENIED, "", "")


def settings(value: msgspec.Struct, reach: Reach) -> Iterator[str]:
    """Describe each setting in `value`, at any depth, that has `reach`. A field without an entry is denied."""
    for name, given in _given(value):
        limit = BY_FIELD.get((type(value), name), _UNLISTED)
        elements = given if isinstance(given, tuple) else (given,)
        for element in elements:
            description = _describe(limit, name, element) if limit.reach is reach else ""
            if description:
                yield description
                continue

            parts = element.values() if isinstance(element, dict) else (element,)
            for part in parts:
                if isinstance(part, msgspec.Struct):
                    yield from settings(part, reach)


def _describe(limit: Limit, name: str, element: object) -> str:
    """Return the words for one value of the field `name`, or an empty string if `limit` does not cover that value."""
    is_covered = limit.only.get(name, lambda _: True)
    verdict = is_covered(element)
    if not verdict:
        return ""
    if isinstance(verdict, str):
        return verdict
    return f"{name} {element[:60]}" if isinstance(element, str) else name


def _given(value: msgspec.Struct) -> Iterator[tuple[str, Any]]:
    """Yield the fields that are not at their default. Without `msgspec.structs.fields`, which resolves every type."""
    names, defaults = value.__struct_fields__, value.__struct_defaults__
    plain = dict(zip(reversed(names), reversed(defaults), strict=False))
    for name in names:
        given = getattr(value, name)
        if given != {} and given != plain.get(name, msgspec.NODEFAULT):
            yield name, given
