"""Readers for the fields of a `[[service]]` table: ports, probes, mounts, rollout and more."""

import math
import re
from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from orca.model.ids import ServiceName
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.rollout import DeploySpec, DeployStrategy, JobSpec, UpdateOrder
from orca.model.spec.service import (
    DependencyCondition,
    DependencySpec,
    ExecCheck,
    FileSpec,
    HealthCheck,
    HttpCheck,
    LogSpec,
    MountKind,
    MountSpec,
    PortSpec,
    ProbeSpec,
    Protocol,
    Reservation,
    Resources,
    RestartPolicy,
    RestartSpec,
    TcpCheck,
    Ulimit,
)
from orca.model.units import Bytes, MilliCpu
from orca.specs.error_collector import shown
from orca.specs.field_short_syntax import clean_target, read_argv, read_mode, read_volume, resolve_path
from orca.specs.gpu import read_gpu
from orca.specs.mount_options import VOLUME_KEYS, read_volume_options, with_volume_options
from orca.specs.ports import PORT_ALLOWED, read_port_range
from orca.specs.reader_types import Context, note_origins
from orca.specs.stored_content import read_digest
from orca.specs.typed_cursor import Item, Section

_PERCENT: Final = re.compile(r"([0-9]{1,3})%")
_MOUNT_KEYS: Final = (
    *("kind", "source", "target", "read_only", "size", "shared", "data", "must_exist", "digest"),
    *("no_copy", "selinux", "propagation", "tmpfs_options", *VOLUME_KEYS),
)
_COMPOSE_DEPLOY: Final = dict.fromkeys(
    ("replicas", "mode", "resources", "update_config", "restart_policy", "placement", "labels"),
    "use Compose's `deploy`, outside x-orca",
)
_PROBE_KEYS: Final = (
    "http",
    "tcp",
    "exec",
    "port",
    "host",
    "interval",
    "timeout",
    "initial_delay",
    "success_threshold",
    "failure_threshold",
)


def read_ports(section: Section, origins: dict[str, Item]) -> tuple[PortSpec, ...]:
    """Read `port` or `ports` in file order. The first is the main port."""
    given = section.exclusive("port", "ports")
    found: list[PortSpec] = []
    for item in [] if given is None else given.items_or_one():
        for port in _port(item):
            origins[f"ports[{len(found)}]"] = item
            found.append(port)
    return tuple(found)


def _port(item: Item) -> tuple[PortSpec, ...]:
    if item.is_table:
        table = Section(item, ("port", "host_port", "host_ip", "protocol"))
        port = table.read("port", Item.integer, None)
        if port is None:
            if not table.has("port"):
                item.refuse("the port has no number", "{ port = 80 }")
            return ()
        protocol = table.read("protocol", lambda one: one.choice({p.value: p for p in Protocol}), Protocol.TCP)
        host_port = table.read("host_port", Item.integer, None)
        made = PortSpec(port=port, protocol=protocol, host_port=host_port)
        host_ip = table.read("host_ip", Item.text, None)
        return (
            made if host_ip is None else PortSpec(port=port, protocol=protocol, host_port=host_port, host_ip=host_ip),
        )
    if isinstance(item.node.value, str):
        try:
            return read_port_range(item, item.node.value)
        except ValueError as problem:
            item.refuse(str(problem), PORT_ALLOWED)
            return ()
    number = item.integer()
    return () if number is None else (PortSpec(port=number),)


def read_probes(section: Section, origins: dict[str, Item], ports: tuple[PortSpec, ...]) -> dict[str, ProbeSpec]:
    """Read a service's probes by field name.

    `health` sets readiness and liveness; each can be overridden, or disabled with `false`. Without `health` or
    `readiness`, a service with a TCP port gets a TCP readiness probe on the first one, every 5 s.
    """
    found: dict[str, ProbeSpec] = {}
    health = section.get("health")
    if health is not None and not health.is_false:
        probe = _health(health)
        for name in ("readiness", "liveness"):
            note_origins(origins, name, health)
            if probe is not None:
                found[name] = probe
    for name in ("startup", "readiness", "liveness"):
        item = section.get(name)
        if item is None:
            continue
        found.pop(name, None)
        note_origins(origins, name, item)
        if not item.is_false and (probe := _probe(item)) is not None:
            found[name] = probe
    if health is None and section.get("readiness") is None:
        default = default_readiness(ports)
        if default is not None:
            found["readiness"] = default
    return found


def default_readiness(ports: tuple[PortSpec, ...]) -> ProbeSpec | None:
    """Return a TCP probe of the first TCP port, if there is one."""
    for index, port in enumerate(ports):
        if port.protocol is Protocol.TCP:
            return ProbeSpec(check=TcpCheck(port=None if index == 0 else port.port))
    return None


def _health(item: Item) -> ProbeSpec | None:
    if item.is_table:
        return _probe(item)
    path = item.filled_text()
    return None if path is None else ProbeSpec(check=HttpCheck(path=path))


def _probe(item: Item) -> ProbeSpec | None:
    if not item.is_table:
        item.refuse(
            "a probe must be a table", '{ http = "/healthz" }, { tcp = 5432 }, { exec = ["pg_isready"] } or false'
        )
        return None
    table = Section(item, _PROBE_KEYS)
    check = _check(item, table)
    if check is None:
        return None
    return ProbeSpec(
        check=check,
        interval_s=table.read("interval", Item.duration, 5.0),
        timeout_s=table.read("timeout", Item.duration, 2.0),
        initial_delay_s=table.read("initial_delay", Item.duration, 0.0),
        success_threshold=table.read("success_threshold", Item.integer, 1),
        failure_threshold=table.read("failure_threshold", Item.integer, 3),
    )


def _check(item: Item, table: Section) -> HealthCheck | None:
    kind = table.exclusive("http", "tcp", "exec")
    port, host = table.get("port"), table.get("host")
    number = None if port is None else port.integer()
    if kind is None:
        item.refuse("the probe needs http, tcp or exec", 'http = "/healthz", tcp = 5432 or exec = ["pg_isready"]')
        return None
    if host is not None and kind is not table.get("http"):
        host.refuse("host only applies to http probes", 'no host, or http = "/healthz"')
    if kind is table.get("http"):
        path = kind.filled_text()
        return None if path is None else HttpCheck(path=path, port=number, host=None if host is None else host.text())
    if kind is table.get("tcp"):
        if kind.is_true:
            return TcpCheck(port=number)
        if port is not None:
            port.refuse("the port is specified twice", "tcp = 5432, or tcp = true with port")
        return TcpCheck(port=kind.integer())
    if port is not None:
        port.refuse("port does not apply to exec probes", "no port, or an http or tcp probe")
    command = read_argv(kind)
    return None if command is None else ExecCheck(command=command)


def read_healthcheck(item: Item) -> Healthcheck:
    """Read a health check with Docker's meaning. What it leaves out comes from the image."""
    table = Section(item, ("command", "interval", "timeout", "retries", "start_period", "start_interval", "restart"))
    return Healthcheck(
        command=table.read("command", read_argv, ()),
        interval_s=table.read("interval", Item.duration, 0.0),
        timeout_s=table.read("timeout", Item.duration, 0.0),
        retries=table.read("retries", Item.integer, 0),
        start_period_s=table.read("start_period", Item.duration, 0.0),
        start_interval_s=table.read("start_interval", Item.duration, 0.0),
        restarts=table.read("restart", Item.boolean, False),
    )


def read_mounts(section: Section, origins: dict[str, Item], context: Context) -> tuple[MountSpec, ...]:
    """Read `volumes` (short form), then `mounts` (tables)."""
    found: list[MountSpec] = []

    def add(item: Item, mount: MountSpec | None) -> None:
        if mount is not None:
            origins[f"mounts[{len(found)}]"] = item
            found.append(mount)

    for item in [] if (volumes := section.get("volumes")) is None else volumes.items():
        mount = read_volume(item, context.directory, context.environment)
        if mount is not None and not mount.source:
            item.refuse("the volume has no name", "name:/path, for example data:/var/lib/data")
            mount = None
        add(item, mount)
    for item in [] if (mounts := section.get("mounts")) is None else mounts.items():
        add(item, _mount(item, context))
    return tuple(found)


def _mount(item: Item, context: Context) -> MountSpec | None:
    table = Section(item, _MOUNT_KEYS)
    kind = table.read("kind", lambda one: one.choice({k.value: k for k in MountKind}), MountKind.VOLUME)
    target = table.read("target", Item.filled_text, None)
    source = table.read("source", Item.text, "")
    if target is None:
        if not table.has("target"):
            item.refuse("the mount has no target", 'target = "/path/in/the/container"')
        return None
    given = table.get("source")
    if kind is MountKind.BIND and given is not None and not table.has("digest"):
        source = resolve_path(given, source, context.directory, context.environment) or source
    mount = MountSpec(
        target=clean_target(target),
        kind=kind,
        source=source,
        read_only=table.read("read_only", Item.boolean, False),
        size_bytes=table.read("size", Item.size, None),
        shared=table.read("shared", Item.boolean, False),
        is_data=table.read("data", Item.boolean, True),
        must_exist=table.read("must_exist", Item.boolean, False),
        content=table.read("digest", lambda one: read_digest(one, context), None),
    )
    mount = with_volume_options(mount, read_volume_options(table, source))
    options = replace(
        mount.options or MountOptions(),
        no_copy=table.read("no_copy", Item.boolean, False),
        selinux=table.read("selinux", Item.filled_text, ""),
        propagation=table.read("propagation", Item.filled_text, ""),
        tmpfs=table.read("tmpfs_options", Item.strings, ()),
    )
    return replace(mount, options=options.or_none())


def read_files(
    section: Section, origins: dict[str, Item], context: Context, earlier: tuple[FileSpec, ...] = ()
) -> tuple[FileSpec, ...]:
    """Read `files`, which maps targets to a path or to a table with `path`, `text`, `secret` or `fence`."""
    found = list(earlier)
    for target, item in [] if (files := section.get("files")) is None else files.entries():
        file = _read_file(target, item, context)
        if file is not None:
            origins[f"files[{len(found)}]"] = item
            found.append(file)
    return tuple(found)


def _read_file(target: str, item: Item, context: Context) -> FileSpec | None:
    """Read one entry of `files`, or record a problem and return None."""
    file, key, source = FileSpec(target=target), "path", item if not item.is_table else None
    if item.is_table:
        table = Section(item, ("path", "text", "secret", "fence", "digest", "mode", "uid", "gid"))
        source = table.exclusive("path", "text", "secret", "fence", "digest")
        key = next(
            (name for name in ("path", "text", "secret") if source is not None and source is table.get(name)), ""
        )
        uid, gid = (table.read(one, Item.integer, 0) for one in ("uid", "gid"))
        file = replace(file, mode=table.read("mode", read_mode, 0o444), uid=uid, gid=gid)
        if table.read("fence", Item.boolean, False):
            return replace(file, is_fence=True)
        if (stored := table.get("digest")) is not None:
            digest = read_digest(stored, context)
            return None if digest is None else replace(file, content=digest)
    if source is None:
        item.refuse("the file has no content", '{ path = "./app.conf" }, { text = "…" } or { secret = "NAME" }')
        return None
    text = source.text()
    if text is None:
        return None
    if key == "secret":
        return replace(file, secret=text)
    content = text.encode() if key == "text" else context.files.load(source, text, is_inline=False)
    return None if content is None else replace(file, content=context.files.keep(content))


def read_env(item: Item) -> dict[str, str]:
    """Read a table of strings. Integers are converted; other types are ambiguous and rejected."""
    found: dict[str, str] = {}
    for name, entry in item.entries():
        value = entry.node.value
        if isinstance(value, int) and not isinstance(value, bool):
            number = entry.integer()
            found[name] = "" if number is None else str(number)
        elif (text := entry.text()) is not None:
            found[name] = text
    return found


def read_resources(item: Item) -> Resources:
    """Read `{ cpu, memory, pids, gpu, reserved }`."""
    table = Section(item, ("cpu", "memory", "pids", "gpu", "reserved"))
    limits = Resources(
        cpu_milli=table.read("cpu", Item.cpu, None),
        memory_bytes=table.read("memory", Item.size, None),
        pids_max=table.read("pids", Item.integer, None),
        gpu=table.read("gpu", read_gpu, None),
    )
    return limits.reserving(table.read("reserved", _read_reservation, None))


def _read_reservation(item: Item) -> Reservation:
    table = Section(item, ("cpu", "memory"))
    return Reservation(
        cpu_milli=table.read("cpu", Item.cpu, MilliCpu(0)), memory_bytes=table.read("memory", Item.size, Bytes(0))
    )


def read_restart(item: Item) -> RestartSpec | None:
    """Read a policy name or `{ policy, attempts_max, may_finish }`."""
    policies = {policy.value: policy for policy in RestartPolicy}
    if not item.is_table:
        policy = item.choice(policies)
        return None if policy is None else RestartSpec(policy=policy)
    table = Section(item, ("policy", "attempts_max", "may_finish"))
    return RestartSpec(
        policy=table.read("policy", lambda one: one.choice(policies), RestartPolicy.ALWAYS),
        attempts_max=table.read("attempts_max", Item.integer, None),
        may_finish=table.read("may_finish", Item.boolean, False),
    )


def read_deploy(item: Item | None, replicas: int, *, publishes: bool) -> DeploySpec:
    """Read the rollout settings. `max_surge` and `max_unavailable` may be percentages of the replicas.

    A service with a host port or GPUs defaults to stop-first, because two replicas cannot share a port or device.
    Stop-first defaults to one unavailable replica and no surge.
    """
    return make_deploy(read_deploy_fields(item, replicas), publishes=publishes)


def read_deploy_fields(item: Item | None, replicas: int) -> dict[str, Any]:
    """Return the fields of a DeploySpec that `item` sets."""
    keys = (
        *("strategy", "order", "max_surge", "max_unavailable", "min_healthy_time", "deadline"),
        *("canary_replicas", "canary_percent", "auto_promote", "keep_old", "auto_rollback"),
        *("before", "after", "before_timeout", "canary_steps", "allow_overlap"),
    )
    plain: dict[str, Any] = {}
    if item is not None:
        table = Section(item, keys, elsewhere=_COMPOSE_DEPLOY if item.node.is_untyped else None)
        readers: dict[str, tuple[str, Callable[[Item], Any]]] = {
            "strategy": ("strategy", lambda one: one.choice({way.value: way for way in DeployStrategy})),
            "canary_replicas": ("canary_copies", lambda one: _share(one, replicas, math.ceil)),
            "canary_percent": ("canary_percent", Item.integer),
            "canary_steps": ("canary_steps", _steps),
            "auto_promote": ("auto_promote_s", Item.duration),
            "keep_old": ("keep_old_s", Item.duration),
            "auto_rollback": ("auto_rollback", Item.boolean),
            "order": ("order", lambda one: one.choice({order.value: order for order in UpdateOrder})),
            "max_surge": ("max_surge", lambda one: _share(one, replicas, math.ceil)),
            "max_unavailable": ("max_unavailable", lambda one: _share(one, replicas, math.floor)),
            "min_healthy_time": ("min_healthy_time_s", Item.duration),
            "deadline": ("deadline_s", Item.duration),
            "allow_overlap": ("allows_overlap", Item.boolean),
            "before": ("before", _job),
            "after": ("after", _job),
            "before_timeout": ("before_timeout_s", Item.duration),
        }
        for key, (field, parse) in readers.items():
            value = table.read(key, parse, None)
            if value is not None:
                plain[field] = value
    return plain


def _steps(item: Item) -> tuple[int, ...]:
    return tuple(value for one in item.items_or_one() if (value := one.integer()) is not None)


def _job(item: Item) -> JobSpec | None:
    """Read a deploy job: a command or `{ service }`."""
    if not item.is_table:
        command = read_argv(item)
        return None if command is None else JobSpec(command=command)
    table = Section(item, ("service",))
    name = table.read("service", Item.filled_text, "")
    if not table.has("service"):
        item.refuse("the job needs a command or a service", 'a command, or { service = "backup" }')
    return JobSpec(service=ServiceName(name))


def make_deploy(plain: dict[str, Any], *, publishes: bool) -> DeploySpec:
    """Build a DeploySpec from the given fields, with matching defaults for the rest."""
    plain.setdefault("allows_overlap", plain.get("order") is UpdateOrder.START_FIRST)
    order = plain.setdefault("order", UpdateOrder.STOP_FIRST if publishes else UpdateOrder.START_FIRST)
    if order is UpdateOrder.STOP_FIRST:
        plain.setdefault("max_unavailable", 1)
        plain.setdefault("max_surge", 0)
    return DeploySpec(**plain)


def _share(item: Item, replicas: int, to_whole: Callable[[float], int]) -> int | None:
    value = item.node.value
    if not isinstance(value, str) or (item.node.is_untyped and "%" not in value):
        return item.integer()
    match = _PERCENT.fullmatch(value)
    if match is None or int(match[1]) > 100:
        item.refuse(f"invalid percentage {shown(value)}", 'a number of replicas, or "0%" to "100%"')
        return None
    return to_whole(replicas * int(match[1]) / 100)


def read_dependencies(item: Item, origins: dict[str, Item]) -> tuple[DependencySpec, ...]:
    """Read a list of names, or a table of conditions by name."""
    conditions = {condition.value: condition for condition in DependencyCondition}
    found: list[DependencySpec] = []
    if not item.is_table:
        for entry in item.items_or_one():
            name = entry.text()
            if name is not None:
                origins[f"depends_on[{len(found)}]"] = entry
                found.append(DependencySpec(service=ServiceName(name)))
        return tuple(found)
    for name, entry in item.entries():
        origins[f"depends_on[{len(found)}]"] = entry
        if entry.is_table:
            table = Section(entry, ("condition", "required", "restart"))
            dependency = DependencySpec(
                service=ServiceName(name),
                condition=table.read("condition", lambda one: one.choice(conditions), DependencyCondition.STARTED),
                is_required=table.read("required", Item.boolean, True),
                restarts=table.read("restart", Item.boolean, False),
            )
        else:
            condition = entry.choice(conditions) or DependencyCondition.STARTED
            dependency = DependencySpec(service=ServiceName(name), condition=condition)
        found.append(dependency)
    return tuple(found)


def read_log(item: Item) -> LogSpec:
    """Read `{ max_size, files }`."""
    table = Section(item, ("max_size", "files"))
    default = LogSpec()
    return LogSpec(
        file_bytes_max=table.read("max_size", Item.size, default.file_bytes_max),
        files_max=table.read("files", Item.integer, default.files_max),
    )


def read_ulimits(item: Item) -> tuple[Ulimit, ...]:
    """Read a table of limits by name, each a number or `{ soft, hard }`."""
    found = []
    for name, entry in item.entries():
        if entry.is_table:
            table = Section(entry, ("soft", "hard"))
            soft, hard = table.read("soft", Item.integer, None), table.read("hard", Item.integer, None)
            if soft is None or hard is None:
                entry.refuse("the limit needs a soft and a hard value", "{ soft = 1024, hard = 4096 }")
                continue
        else:
            soft = hard = entry.integer()
            if soft is None or hard is None:
                continue
        found.append(Ulimit(name=name, soft=soft, hard=hard))
    return tuple(found)
