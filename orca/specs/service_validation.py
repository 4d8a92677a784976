"""Validate a single service spec. No I/O.

Specs from the API have only been type-checked, so every number, name and path is validated here.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final

from orca.model.apps.data_paths import KNOWN_PATHS
from orca.model.network.allowed_hosts import FORMS, parse_rule
from orca.model.secrets.references import SECRET_NAME, referenced_secrets
from orca.model.spec.compose_labels import CONTAINER_NAME_LABEL, PROJECT_LABEL, SERVICE_LABEL
from orca.model.spec.ingress import why_not_public
from orca.model.spec.rollout import DeployStrategy, UpdateOrder
from orca.model.spec.service import (
    BUNDLE_LABEL,
    FILES_LABEL,
    FOUND_IN_PLACE,
    NO_BUNDLE,
    ContainerImage,
    ExecCheck,
    HttpCheck,
    MountKind,
    MountSpec,
    PortSpec,
    ProbeSpec,
    Protocol,
    RuntimeKind,
    ServiceSpec,
    WasmModule,
    WasmWorld,
)
from orca.model.units import BYTES_MAX, CPU_MILLI_MAX, Bytes
from orca.specs.container_options import find_option_faults
from orca.specs.cron_schedule import find_schedule_faults
from orca.specs.error_collector import Fault, invalid, shown, too_many
from orca.specs.failover_setting import find_failover_faults
from orca.specs.file_standby_setting import find_file_standby_faults
from orca.specs.ingress import find_page_faults, find_unheld_call_faults
from orca.specs.mount_options import find_mount_option_faults
from orca.specs.network_options import find_network_faults
from orca.specs.placement import find_placement_faults
from orca.specs.postgres_setting import find_postgres_faults
from orca.specs.route_rules import find_rule_faults
from orca.specs.routes import find_route_faults
from orca.specs.scaling import find_scale_faults
from orca.specs.singleton import find_singleton_faults
from orca.specs.update_setting import find_update_faults
from orca.specs.value_checks import ENTRIES_MAX, WORD_CHARACTERS_MAX, between, is_address, texts
from orca.specs.volume_backup_setting import find_backup_faults

REPLICAS_MAX: Final = 10_000
PORTS_MAX: Final = 1_000
GPUS_MAX: Final = 64
LOG_FILE_BYTES_MIN: Final = Bytes(16 * 1024)
LOG_FILES_MAX: Final = 100
DOCKER_MEMORY_BYTES_MIN: Final = 6 * 2**20
"""Docker rejects smaller memory limits."""

_LABEL: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")
_WORD: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_IMAGE: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:/@+-]{0,511}")
_URL_PATH_QUERY: Final = re.compile(r"/[A-Za-z0-9\-._~!$&'()*+,;=:@%/?]{0,2047}")
_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}")
_NAME_ALLOWED: Final = "1 to 63 lowercase letters, digits and inner '-', such as web-1"
_PORT_ALLOWED: Final = "1 to 65535"
_REFERENCE_ALLOWED: Final = "${secrets.NAME}, where NAME has letters, digits, '_', '.' and '-'"
_HEALTHCHECK_MAX: Final = 2**32
_KEY_CHARACTERS_MAX: Final = 512
_PATH_CHARACTERS_MAX: Final = 4096
_ADDED_LABELS: Final = frozenset({PROJECT_LABEL, SERVICE_LABEL, CONTAINER_NAME_LABEL})
"""The Compose reader adds these, so they do not count against the user's."""
_COUNTED: Final = {
    "env": "environment variables",
    "labels": "labels",
    "mounts": "mounts",
    "files": "secrets, configs and files",
    "routes": "routes",
    "depends_on": "dependencies",
    "networks": "networks",
    "aliases": "aliases",
}


def find_limit_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Yield every fault of `spec` on its own."""
    checks: tuple[Callable[[ServiceSpec], Iterator[Fault]], ...] = (
        _identity,
        _source,
        _ports,
        _routes,
        find_rule_faults,
        find_page_faults,
        find_unheld_call_faults,
        _probes,
        find_healthcheck_faults,
        _env_and_labels,
        _resources,
        _files_and_mounts,
        _names,
        find_network_faults,
        find_placement_faults,
        find_schedule_faults,
        find_singleton_faults,
        find_backup_faults,
        find_file_standby_faults,
        find_postgres_faults,
        find_failover_faults,
        find_update_faults,
        find_scale_faults,
        _rollout,
    )
    if excess := list(_counts(spec)):  # some checks compare every pair of entries
        yield from excess
        return
    for check in checks:
        yield from check(spec)


def _within(path: str, value: float, low: float, high: float, unit: str = "") -> Iterator[Fault]:
    return between(low, high, unit)(path, value)


def _identity(spec: ServiceSpec) -> Iterator[Fault]:
    for path, name in (("name", spec.name), ("project", spec.project)):
        if not _LABEL.fullmatch(name):
            yield invalid(path, "name", str(name), _NAME_ALLOWED, 63)
    yield from _within("replicas", spec.replicas, 0, REPLICAS_MAX)


def _counts(spec: ServiceSpec) -> Iterator[Fault]:
    if len(spec.ports) > PORTS_MAX:
        yield too_many("ports", "ports", len(spec.ports), PORTS_MAX)
    for path, what in _COUNTED.items():
        entries = spec.labels.keys() - _ADDED_LABELS if path == "labels" else getattr(spec, path)
        if (count := len(entries)) > ENTRIES_MAX:
            yield too_many(path, f"{what} in one service", count, ENTRIES_MAX)


def _source(spec: ServiceSpec) -> Iterator[Fault]:
    if isinstance(spec.source, WasmModule):
        yield from _module(spec, spec.source)
    else:
        yield from _container(spec, spec.source)


def _module(spec: ServiceSpec, module: WasmModule) -> Iterator[Fault]:
    if not _DIGEST.fullmatch(module.module):
        yield Fault("source.module", f"invalid digest {shown(str(module.module))}", "sha256: and 64 hex digits")
    yield from texts("source.args", module.args)
    yield from _within("source.request_timeout_s", module.request_timeout_s, 0.001, 3600, " s")
    for index, entry in enumerate(module.allowed_hosts):
        try:
            parse_rule(entry)
        except ValueError as error:
            yield Fault(f"source.allowed_hosts[{index}]", f"invalid allowed host {shown(entry)}: {error}", FORMS)
    if module.world is WasmWorld.COMMAND and (spec.ports or spec.routes):
        message = "a module with world 'command' runs once and cannot serve requests"
        yield Fault("source.world", message, "world wagi or http, or no port, domain, path or trigger")


def _container(spec: ServiceSpec, image: ContainerImage) -> Iterator[Fault]:
    if not _IMAGE.fullmatch(image.image):
        yield invalid("source.image", "image name", image.image, "a name such as nginx:alpine", 512)
    # A node joins this path to a directory of the host, so a request must not choose it freely.
    if image.data_path and image.data_path not in KNOWN_PATHS:
        yield Fault("source.data_path", f"invalid data path {shown(image.data_path)}", "none, because Orca sets it")
    yield from find_option_faults(spec, image)


def _ports(spec: ServiceSpec) -> Iterator[Fault]:
    seen: set[PortSpec] = set()
    for index, port in enumerate(spec.ports):
        path = f"ports[{index}]"
        if not 1 <= port.port <= 65535:
            yield Fault(f"{path}.port", f"invalid port {port.port}", _PORT_ALLOWED)
        if port.host_port is not None and not 1 <= port.host_port <= 65535:
            yield Fault(f"{path}.host_port", f"invalid port {port.host_port}", _PORT_ALLOWED)
        if not is_address(port.host_ip):
            yield Fault(f"{path}.host_ip", f"invalid address {shown(port.host_ip)}", "an address such as 127.0.0.1")
        if port in seen:
            yield Fault(path, f"duplicate port {port.port}/{port.protocol.value}", "each port once")
        seen.add(port)
        if spec.internal and port.host_port is not None:
            yield Fault(path, "an internal service cannot publish a host port", "internal = false, or no host port")


def _tcp_ports(spec: ServiceSpec) -> dict[int, None]:
    return dict.fromkeys(port.port for port in spec.ports if port.protocol is Protocol.TCP)


def _port_fault(path: str, port: int | None, spec: ServiceSpec, known: dict[int, None], what: str) -> Iterator[Fault]:
    """Check that `port` (None for the main port) is among the `known` TCP ports of `spec`."""
    if not known:
        message = f"{what} needs a TCP port, but the service has none"
        yield Fault(path, message, "a service with port = 80, for example", is_about_ports=True)
    elif (spec.main_port if port is None else port) not in known:
        named = f"port {port}" if port is not None else f"the main port {spec.main_port}"
        allowed = "one of " + ", ".join(map(str, islice(known, 20)))
        yield Fault(path, f"{what} uses {named}, which is not a TCP port of the service", allowed, is_about_ports=True)


def _routes(spec: ServiceSpec) -> Iterator[Fault]:
    known = _tcp_ports(spec)
    for index, route in enumerate(spec.routes):
        path = f"routes[{index}]"
        yield from find_route_faults(path, route)
        yield from _port_fault(path, route.port, spec, known, "a route")
        if spec.internal:
            yield Fault(path, "an internal service cannot have a route", "internal = false, or no domain or path")


def _probes(spec: ServiceSpec) -> Iterator[Fault]:
    for path, probe in (("startup", spec.startup), ("readiness", spec.readiness), ("liveness", spec.liveness)):
        if probe is not None:
            yield from _probe(path, probe, spec)


def _probe(path: str, probe: ProbeSpec, spec: ServiceSpec) -> Iterator[Fault]:
    check = probe.check
    if isinstance(check, ExecCheck):
        if spec.runtime.value == "wasm":
            yield Fault(path, "Wasm modules do not support exec probes", "an http or tcp probe")
        if not check.command or not check.command[0]:
            yield Fault(path, "the probe has no command", 'a command such as ["pg_isready"]')
        yield from texts(path, check.command)
    else:
        yield from _port_fault(path, check.port, spec, _tcp_ports(spec), "the probe")
    if isinstance(check, HttpCheck):
        if not _URL_PATH_QUERY.fullmatch(check.path):
            yield invalid(path, "path", check.path, "a path such as /healthz", 2048)
        if check.host is not None and not re.fullmatch(r"[A-Za-z0-9_.\-\[\]:]{1,253}", check.host):
            yield invalid(f"{path}.host", "host", check.host, "a host name such as example.com", 253)
    yield from _within(f"{path}.interval_s", probe.interval_s, 0.1, 86400, " s")
    yield from _within(f"{path}.timeout_s", probe.timeout_s, 0.01, 3600, " s")
    yield from _within(f"{path}.initial_delay_s", probe.initial_delay_s, 0, 86400, " s")
    yield from _within(f"{path}.success_threshold", probe.success_threshold, 1, 1000)
    yield from _within(f"{path}.failure_threshold", probe.failure_threshold, 1, 10000)


def _env_and_labels(spec: ServiceSpec) -> Iterator[Fault]:
    for name, value in spec.env.items():
        path = f"env.{name}"
        if not name or "=" in name or "\0" in name or len(name) > _KEY_CHARACTERS_MAX:
            yield invalid(path, "variable name", name, "a name without '='", _KEY_CHARACTERS_MAX)
        yield from texts(path, (value,))
        if "${secrets." in value.rpartition("}")[2]:
            yield Fault(path, f"missing closing brace in secret reference {shown(value)}", _REFERENCE_ALLOWED)
        yield from _secret_names(path, referenced_secrets(value))
    for name, value in spec.labels.items():
        path = f"labels.{name}"
        if not name or len(name) > _KEY_CHARACTERS_MAX:
            yield invalid(path, "label", name, "a name of 1 to 512 characters", _KEY_CHARACTERS_MAX)
        names_files = name.startswith(FILES_LABEL) and _DIGEST.fullmatch(value.removesuffix(FOUND_IN_PLACE))
        names_bundle = name.startswith(BUNDLE_LABEL) and (value == NO_BUNDLE or _DIGEST.fullmatch(value))
        if name.startswith("orca.") and not (names_files or names_bundle):
            yield Fault(path, "labels that start with 'orca.' are reserved", "another name")
        yield from texts(path, (name, value))


def _resources(spec: ServiceSpec) -> Iterator[Fault]:
    resources = spec.resources
    if resources.cpu_milli is not None:
        yield from _within("resources.cpu_milli", resources.cpu_milli, 1, CPU_MILLI_MAX, " millicores")
    if resources.memory_bytes is not None:
        is_container = isinstance(spec.source, ContainerImage)
        low = DOCKER_MEMORY_BYTES_MIN if is_container else 64 * 1024
        if not low <= resources.memory_bytes <= BYTES_MAX:
            message = f"{resources.memory_bytes} bytes of memory is out of range"
            yield Fault("resources.memory_bytes", message, "at least 6Mi" if is_container else "at least 64Ki")
    if (reserved := resources.reserved) is not None:
        cpu_milli_max = resources.cpu_milli or CPU_MILLI_MAX
        yield from _within("resources.reserved.cpu_milli", reserved.cpu_milli, 0, cpu_milli_max, " millicores")
        memory_bytes_max = resources.memory_bytes or BYTES_MAX
        yield from _within("resources.reserved.memory_bytes", reserved.memory_bytes, 0, memory_bytes_max, " bytes")
    if resources.pids_max is not None:
        yield from _within("resources.pids_max", resources.pids_max, 1, 2**22)
    if resources.gpu is not None:
        yield from _within("resources.gpu", resources.gpu.count, 1, GPUS_MAX, " devices")
        yield from texts("resources.gpu", (resources.gpu.model,))
        if not isinstance(spec.source, ContainerImage):
            yield Fault("resources.gpu", "a Wasm module cannot use a GPU", "a container image")


def _is_clean_path(path: str) -> bool:
    """Return whether `path` is absolute, is not the root, and has no empty, `.` or `..` segment."""
    parts = path.split("/")[1:]
    is_clean = path.startswith("/") and "\0" not in path and all(part not in {"", ".", ".."} for part in parts)
    return is_clean and len(path) <= _PATH_CHARACTERS_MAX


def _files_and_mounts(spec: ServiceSpec) -> Iterator[Fault]:
    targets: dict[str, str] = {}
    places = [(f"mounts[{n}]", mount.target) for n, mount in enumerate(spec.mounts)]
    places += [(f"files[{n}]", file.target) for n, file in enumerate(spec.files)]
    for path, target in places:
        is_root_preopen = target == "/" and path.startswith("mounts") and isinstance(spec.source, WasmModule)
        if not (is_root_preopen or _is_clean_path(target)):
            allowed = "an absolute path such as /var/lib/data, without '..' and without a trailing '/'"
            yield invalid(path, "mount target", target, allowed, _PATH_CHARACTERS_MAX)
        if target in targets:
            yield Fault(path, f"target {shown(target)} is mounted twice", "each target once")
        targets[target] = path
    for index, mount in enumerate(spec.mounts):
        yield from _mount(f"mounts[{index}]", mount)
        yield from find_mount_option_faults(f"mounts[{index}]", mount, spec)
    yield from _files(spec)


def _files(spec: ServiceSpec) -> Iterator[Fault]:
    for index, file in enumerate(spec.files):
        if not 0 <= file.mode <= 0o777:
            yield Fault(f"files[{index}].mode", f"invalid file mode {file.mode:o}", '"0000" to "0777"')
        path = f"files[{index}]"
        for key, number in (("uid", file.uid), ("gid", file.gid)):
            if not 0 <= number < 2**31:
                yield Fault(f"{path}.{key}", f"invalid {key} {number}", f"0 to {2**31 - 1}")
        if (file.content is not None) + (file.secret is not None) + file.is_fence != 1:
            yield Fault(path, "a file needs exactly one source", "exactly one of content, secret and fence")
        if file.is_fence and spec.singleton is None:
            yield Fault(path, "fence requires a singleton", "singleton = true")
        if file.content is not None and not _DIGEST.fullmatch(file.content):
            yield Fault(f"{path}.content", "the content is not a valid digest", "sha256: and 64 hex digits")
        if file.secret is not None:
            yield from _secret_names(f"{path}.secret", (file.secret,))


def _secret_names(path: str, names: Iterable[str]) -> Iterator[Fault]:
    for name in dict.fromkeys(names):
        if not SECRET_NAME.fullmatch(name):
            yield invalid(path, "secret name", name, _REFERENCE_ALLOWED, WORD_CHARACTERS_MAX)


def _mount(path: str, mount: MountSpec) -> Iterator[Fault]:
    if mount.kind is MountKind.VOLUME and not _WORD.fullmatch(mount.source):
        allowed = "letters, digits, '_', '.' and '-'"
        yield invalid(f"{path}.source", "volume name", mount.source, allowed, WORD_CHARACTERS_MAX)
    if mount.content is not None:
        if mount.kind is not MountKind.BIND or not _DIGEST.fullmatch(mount.content):
            allowed = "sha256: and 64 hex digits, on a bind mount"
            yield Fault(f"{path}.content", "invalid content for this mount", allowed)
    elif mount.kind is MountKind.BIND and mount.source != "/" and not _is_clean_path(mount.source):
        allowed = "an absolute host path, without '..' and without a trailing '/'"
        yield invalid(f"{path}.source", "mount source", mount.source, allowed, _PATH_CHARACTERS_MAX)
    if mount.kind is MountKind.TMPFS and mount.source:
        yield Fault(f"{path}.source", "a tmpfs cannot have a source", "no source, or kind volume or bind")
    if mount.size_bytes is not None:
        if mount.kind is not MountKind.TMPFS:
            yield Fault(f"{path}.size_bytes", "size only applies to a tmpfs", "no size, or kind tmpfs")
        yield from _within(f"{path}.size_bytes", mount.size_bytes, 1, BYTES_MAX, " bytes")


def _names(spec: ServiceSpec) -> Iterator[Fault]:
    for path, names in (("networks", spec.networks), ("aliases", spec.aliases)):
        seen: set[str] = set()
        for index, name in enumerate(names):
            if not _WORD.fullmatch(name):
                yield invalid(f"{path}[{index}]", "name", name, "letters, digits, '_', '.', '-'", WORD_CHARACTERS_MAX)
            if name in seen:
                yield Fault(f"{path}[{index}]", f"duplicate name {shown(name)}", "each name once")
            seen.add(name)


def _stages(spec: ServiceSpec) -> Iterator[Fault]:
    deploy = spec.deploy
    yield from _within("deploy.canary_copies", deploy.canary_copies, 1, REPLICAS_MAX)
    yield from _within("deploy.canary_percent", deploy.canary_percent, 0, 100)
    steps = deploy.canary_steps
    if steps and not (steps[0] > 0 and steps[-1] <= 100 and list(steps) == sorted(set(steps))):
        yield Fault("deploy.canary_steps", "steps must be increasing percentages from 1 to 100", "[5, 25, 50]")
    if deploy.auto_promote_s is not None:
        yield from _within("deploy.auto_promote_s", deploy.auto_promote_s, 0, 7 * 86400, " s")
    yield from _within("deploy.keep_old_s", deploy.keep_old_s, 0, 7 * 86400, " s")
    if deploy.strategy is DeployStrategy.ROLLING:
        return
    way = deploy.strategy.value
    publishes = any(port.host_port is not None for port in spec.ports)
    writes = any(mount.kind is MountKind.VOLUME and not mount.read_only for mount in spec.mounts)
    if spec.is_job or spec.is_global:
        what = "a job" if spec.is_job else "a global service"
        yield Fault("deploy.strategy", f"{what} cannot use a {way} rollout", '"rolling"')
    elif publishes or writes:
        what = "publishes a host port" if publishes else "writes to a volume"
        message = f"a {way} rollout runs two revisions side by side, but this service {what}"
        yield Fault("deploy.strategy", message, '"rolling"')
    elif deploy.order is UpdateOrder.STOP_FIRST:
        message = f"a {way} rollout runs two revisions side by side, so it cannot be stop-first"
        yield Fault("deploy.order", message, '"start-first"')


def _rollout(spec: ServiceSpec) -> Iterator[Fault]:
    deploy = spec.deploy
    yield from _within("deploy.max_surge", deploy.max_surge, 0, REPLICAS_MAX)
    yield from _within("deploy.max_unavailable", deploy.max_unavailable, 0, REPLICAS_MAX)
    if deploy.max_surge == 0 and deploy.max_unavailable == 0:
        message = "a rollout cannot proceed if max_surge and max_unavailable are both 0"
        yield Fault("deploy.max_surge", message, "max_surge or max_unavailable of at least 1")
    yield from _within("deploy.min_healthy_time_s", deploy.min_healthy_time_s, 0, 86400, " s")
    yield from _within("deploy.deadline_s", deploy.deadline_s, 1, 86400, " s")
    if deploy.min_healthy_time_s >= deploy.deadline_s:
        message = "a replica could never count as healthy before the deadline"
        yield Fault("deploy.min_healthy_time_s", message, f"less than the deadline of {deploy.deadline_s:g} s")
    yield from _stages(spec)
    yield from _deploy_jobs(spec)


def _deploy_jobs(spec: ServiceSpec) -> Iterator[Fault]:
    deploy = spec.deploy
    yield from _within("deploy.before_timeout_s", deploy.before_timeout_s, 1, 7 * 86400, " s")
    answers = isinstance(spec.source, WasmModule) and spec.source.world is WasmWorld.HTTP
    for when, job in (("before", deploy.before), ("after", deploy.after)):
        if job is None:
            continue
        path = f"deploy.{when}"
        if (job.service is None) is not bool(job.command):
            yield Fault(path, "a job needs either a command or a service", 'a command, or { service = "backup" }')
        elif job.service == spec.name:
            yield Fault(path, "a service cannot be its own job", "a command, or another service")
        elif job.command and answers:
            yield Fault(path, "an HTTP module has no command to run as a job", '{ service = "..." }')
        if spec.schedule is not None:
            yield Fault(path, "a scheduled service cannot have deploy jobs", "no before or after job")
        if not _LABEL.fullmatch(name := f"{spec.name}-{when}"):
            yield Fault("name", f"the derived job name {name} is too long", f"at most {62 - len(when)} characters")
    yield from _within("stop_timeout_s", spec.stop_timeout_s, 0, 86400, " s")
    yield from _within("drain_timeout_s", spec.drain_timeout_s, 0, 3600, " s")
    yield from _within("ingress.queue_timeout_s", spec.ingress.queue_timeout_s, 0, 300, " s")
    yield from _within("ingress.slow_start_s", spec.ingress.slow_start_s, 0, 3600, " s")
    yield from _within("ingress.queue_max", spec.ingress.queue_max, 0, 10_000)
    yield from _within("ingress.copy_max", spec.ingress.copy_max, 0, 10_000)
    if spec.ingress.tls is not None and not any(route.domain for route in spec.routes):
        yield Fault("ingress.tls", "a certificate requires a domain", 'domain = "example.com"')
    yield from _public_names(spec)
    yield from _relayed(spec)
    if spec.restart.attempts_max is not None:
        yield from _within("restart.attempts_max", spec.restart.attempts_max, 1, 10**6)
        if spec.restart.policy.value != "on-failure":
            yield Fault("restart.attempts_max", "attempts_max only applies to 'on-failure'", 'policy = "on-failure"')
    yield from _within("log.file_bytes_max", spec.log.file_bytes_max, LOG_FILE_BYTES_MIN, 2**40, " bytes")
    yield from _within("log.files_max", spec.log.files_max, 1, LOG_FILES_MAX)


def _public_names(spec: ServiceSpec) -> Iterator[Fault]:
    """Check that a public CA can certify the domains of a service that uses ACME."""
    if not spec.ingress.acme:
        return
    domains = [route.domain for route in spec.routes if route.domain is not None]
    if not domains:
        message = "a certificate requires a domain"
        yield Fault("ingress.acme", message, 'domain = "shop.example.com"')
    for domain in domains:
        if reason := why_not_public(domain):
            message = f"a public CA cannot certify {domain}: {reason}"
            yield Fault("ingress.acme", message, "a public domain, or omit tls to get one only for the public domains")


def _relayed(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate TCP and UDP forwarding and TLS passthrough."""
    ingress, tcp = spec.ingress, _tcp_ports(spec)
    for number, one in enumerate(ingress.tcp):
        path = f"ingress.tcp[{number}]"
        yield from _within(path, one.listen, 1, 65535)
        yield from _port_fault(path, one.port, spec, tcp, "a forwarded port")
    known = dict.fromkeys(port.port for port in spec.ports if port.protocol is Protocol.UDP)
    for number, one in enumerate(ingress.udp):
        path = f"ingress.udp[{number}]"
        yield from _within(path, one.listen, 1, 65535)
        if one.port not in known:
            allowed = f"one of {', '.join(map(str, islice(known, 20)))}" if known else f'ports = ["{one.port}/udp"]'
            yield Fault(path, f"port {one.port} is not a UDP port of the service", allowed, is_about_ports=True)
    listening = {port.host_port for port in spec.ports if port.protocol is Protocol.TCP}
    listening.update(relayed.listen for relayed in ingress.tcp)
    for number in sorted(set(ingress.unheld_ports) - listening):
        message = f"port {number} is neither a published TCP port nor in ingress.tcp"
        yield Fault("ingress.unheld_ports", message, 'the port on the host: 8080 for "8080:80"', is_about_ports=True)
    if ingress.passes_tls and not any(route.domain for route in spec.routes):
        message = "TLS passthrough requires a domain"
        yield Fault("ingress.passes_tls", message, 'domain = "shop.example.com"')
    if ingress.proxy_protocol and not (ingress.tcp or ingress.passes_tls):
        message = "proxy_protocol only applies to TCP forwarding and TLS passthrough; HTTP uses X-Forwarded-For"
        yield Fault("ingress.proxy_protocol", message, 'tcp = [5432], or tls = "passthrough"')


def find_healthcheck_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Report what prevents `spec.healthcheck` from running. The limits only exclude values that make no sense."""
    check = spec.healthcheck
    if check is None:
        return
    if spec.runtime is RuntimeKind.WASM:
        yield Fault("healthcheck", "Wasm modules cannot run a health check command", "an http or tcp probe")
    if check.command[:1] == ("",) or any("\0" in word for word in check.command):
        yield Fault("healthcheck.test", "the command is empty or contains NUL", 'a command such as ["pg_isready"]')
    for field in ("interval_s", "timeout_s", "retries", "start_period_s", "start_interval_s"):
        if not 0 <= (value := getattr(check, field)) <= _HEALTHCHECK_MAX:  # NaN fails too
            yield Fault(f"healthcheck.{field}", f"{value:g} is out of range", f"0 to {_HEALTHCHECK_MAX}")
