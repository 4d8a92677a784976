"""Write specs as a service file that reads back as the same specs. No I/O.

A field is written under its own name, without the suffix `_s` if it is a duration, unless `_KEYS` renames it or a
function in `_WRITERS` reshapes its table. Defaults are omitted.
"""

import enum
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgspec

from orca.model.compatibility.fields import fields_of
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.failover.unheld_calls import ALL_CALLS
from orca.model.images.pins import without_pin
from orca.model.postgres import PostgresSpec
from orca.model.spec.connectivity import network_of
from orca.model.spec.container_options import BlockIo
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.ingress import IngressSpec, RelayedPort, TlsSpec
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.network_options import NetworkAttachment, NetworkDefinition
from orca.model.spec.rollout import DeploySpec, JobSpec, UpdateOrder
from orca.model.spec.route_rules import NO_RULES, RedirectSpec, RouteRules
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import (
    ContainerImage,
    DependencySpec,
    DisconnectSpec,
    ExecCheck,
    FileSpec,
    HttpCheck,
    LogSpec,
    MountSpec,
    PlacementSpec,
    PortSpec,
    ProbeSpec,
    PullPolicy,
    Reservation,
    Resources,
    RestartSpec,
    RouteSpec,
    ServiceSpec,
    WasmModule,
)
from orca.model.units import parse_duration_s
from orca.model.updates.setting import UpdateSetting
from orca.specs.container_options import given_options
from orca.specs.reader_types import FileAccess
from orca.specs.service_file import needs_stop_first
from orca.specs.service_file_fields import make_deploy
from orca.specs.text_loader import read_text
from orca.specs.toml_writer import Table, Value, array_table

_KEYS: Final[Mapping[type, Mapping[str, str]]] = {
    ServiceSpec: {"preempts": "preempt"},
    WasmModule: {"has_orca_env": "orca_env"},
    Resources: {"cpu_milli": "cpu", "memory_bytes": "memory", "pids_max": "pids"},
    Reservation: {"cpu_milli": "cpu", "memory_bytes": "memory"},
    HistorySpec: {"bytes_max": "space"},
    UpdateSetting: {"budget_bytes": "budget"},
    GpuRequest: {"memory_bytes": "memory"},
    MountSpec: {"size_bytes": "size", "is_data": "data", "content": "digest"},
    MountOptions: {
        "engine_name": "name",
        "is_external": "external",
        "driver_options": "driver_opts",
        "tmpfs": "tmpfs_options",
    },
    FileSpec: {"content": "digest", "is_fence": "fence"},
    DependencySpec: {"is_required": "required", "restarts": "restart"},
    Healthcheck: {"restarts": "restart"},
    LogSpec: {"file_bytes_max": "max_size", "files_max": "files"},
    PlacementSpec: {"copies_per_node_max": "replicas_per_node_max"},
    DeploySpec: {"canary_copies": "canary_replicas", "allows_overlap": "allow_overlap"},
    ScaleSpec: {"copies_max": "max", "copies_min": "min", "cpu_percent": "cpu", "answers_per_s": "requests"},
    IngressSpec: {"copy_max": "replica_requests_max", "has_breaker": "breaker"},
    RouteSpec: {"new_path": "replace_path"},
    RouteRules: {"body_bytes_max": "body_max", "ask": "forward_auth"},
    RedirectSpec: {"is_permanent": "permanent", "keeps_path": "keep_path"},
    NetworkAttachment: {"driver_opts": "endpoint_opts"},
}


def export_specs(specs: Sequence[ServiceSpec]) -> str:
    """Return the service file for `specs`."""
    return "\n".join(array_table("service", _service(spec.as_written())) for spec in specs)


def inexact_fields(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the fields that do not read back the same. The API accepts a few combinations that no file can express."""
    reading = read_text(
        export_specs([spec]),
        filename="service.toml",
        project=None,
        files=FileAccess(None),
        environment={},
        profiles=frozenset(),
        directory=None,
    )
    if reading.findings.problems:
        return tuple(problem.key or problem.message for problem in reading.findings.problems)
    wanted, found = without_pin(spec.as_written()), reading.services[0].spec
    return tuple(name for name in spec.__struct_fields__ if getattr(wanted, name) != getattr(found, name))


def _fields(value: msgspec.Struct, *, base: msgspec.Struct | None = None, skip: Sequence[str] = ()) -> Table:
    """Write the fields that differ from those of `base`, or else from their defaults. None is written as `false`."""
    table: Table = {}
    for field in fields_of(type(value)):
        name, inner = field.name, getattr(value, field.name)
        if name not in skip and inner != (field.default if base is None else getattr(base, name)):
            key = _KEYS.get(type(value), {}).get(name, name.removesuffix("_s"))
            table[key] = False if inner is None else _with_unit(name, inner)
    return table


def _with_unit(name: str, value: Any) -> Value:
    if name.endswith("_s") and name != "answers_per_s":
        exact = (f"{value / 3600:.0f}h", f"{value / 60:.0f}m", f"{value:.0f}s", f"{value * 1000:.0f}ms")
        return next((text for text in exact if parse_duration_s(text) == value), value) if value else "0s"
    if "bytes" in name or name in {"memswap_limit", "mem_reservation"}:
        units = (("Gi", 2**30), ("Mi", 2**20), ("Ki", 2**10))
        return next((f"{value // size}{unit}" for unit, size in units if value > 0 and value % size == 0), value)
    if name == "cpu_milli":
        return f"{value}m" if value % 1000 else int(value // 1000)
    return f"{value}%" if name == "cpu_percent" else _value(value)


def _value(value: Any) -> Value:
    if isinstance(value, msgspec.Struct):
        return _WRITERS.get(type(value), _fields)(value)
    if isinstance(value, tuple):
        return [_value(one) for one in value]
    if isinstance(value, dict):
        return {key: _value(one) for key, one in value.items()}
    plain: Value = value.value if isinstance(value, enum.Enum) else value
    return plain


def _service(spec: ServiceSpec) -> Table:
    source = spec.source
    table: Table = {"name": spec.name, "project": spec.project}
    table |= _module(source) if isinstance(source, WasmModule) else _container(source)
    reshaped = ("source", "routes", "files", "networks", "network", "deploy", "depends_on", "failover")
    table |= _fields(spec, skip=reshaped) | ({} if spec.failover is None else _failover(spec.failover))
    if spec.scale is not None:
        table["replicas"] = spec.replicas
    if spec.ports and spec.readiness is None:
        table["readiness"] = False
    if isinstance(source, WasmModule) and spec.routes:
        table.setdefault("ports", [])
    nested: Table = {
        "routes": [_route(route, spec.ingress.rules) for route in spec.routes],
        "files": {one.target: _file(one) for one in spec.files},
        "depends_on": {one.service: _fields(one, skip=("service",)) for one in spec.depends_on},
        "deploy": _deploy(spec),
    }
    return table | _networks(spec) | {key: value for key, value in nested.items() if value}


def _failover(setting: FailoverSpec) -> Table:
    history: Value = (_fields(setting.history) or True) if setting.history.keep_s else False
    if not setting.fails_over:
        return {"history": history}
    return {"failover": _replication(setting)} | ({} if history is True else {"history": history})


def _updates(setting: UpdateSetting) -> Table:
    table = _fields(setting, skip=("allows_outgoing",))
    if setting.allows_outgoing:
        table["allow"] = ["outgoing"]
    return table


def _replication(setting: FailoverSpec | PostgresSpec) -> Table:
    table = _fields(setting, skip=("history", "is_strict"))
    if setting.is_strict:
        table["prefer"] = setting.prefer.value
    return table


def _module(module: WasmModule) -> Table:
    table: Table = {"module": {"name": module.name, "digest": module.module}}
    return table | _fields(module, skip=("module", "name"))


def _container(image: ContainerImage) -> Table:
    table: Table = {"image": image.image}
    if image.pull is not PullPolicy.MISSING:
        table["pull"] = image.pull.value
    table |= {option.key: _with_unit(option.name, value) for option, value in given_options(image)}
    if image.ulimits:
        table["ulimits"] = {one.name: _fields(one, skip=("name",)) for one in image.ulimits}
    return table


def _block_io(config: BlockIo) -> Table:
    table = _fields(config)
    for key, by_path in table.items():
        if isinstance(by_path, dict):
            amount = "weight" if key == "weight_device" else "rate"
            table[key] = [{"path": path, amount: value} for path, value in by_path.items()]
    return table


def _port(port: PortSpec) -> Value:
    return port.port if port == PortSpec(port=port.port) else _fields(port)


def _probe(probe: ProbeSpec) -> Table:
    check = probe.check
    table: Table
    if isinstance(check, HttpCheck):
        table = {"http": check.path} | _fields(check, skip=("path",))
    elif isinstance(check, ExecCheck):
        table = {"exec": _value(check.command)}
    else:
        table = {"tcp": True if check.port is None else check.port}
    return table | _fields(probe, skip=("check",))


def _mount(mount: MountSpec) -> Table:
    return _fields(mount, skip=("options",)) | _fields(mount.options or MountOptions())


def _file(file: FileSpec) -> Table:
    table = _fields(file, skip=("target",))
    return table | {"mode": f"{file.mode:04o}"} if "mode" in table else table


def _restart(restart: RestartSpec) -> Value:
    return restart.policy.value if restart == RestartSpec(policy=restart.policy) else _fields(restart)


def _disconnect(disconnect: DisconnectSpec) -> Table:
    if disconnect.replace_after_s is not None:
        return _fields(disconnect)
    return {"keep": True} | _fields(disconnect, skip=("replace_after_s",))


def _deploy(spec: ServiceSpec) -> Table:
    """The defaults of a rollout depend on its order, whose default depends on the rest of the spec."""
    deploy = spec.deploy
    publishes = needs_stop_first(spec.ports, spec.resources, is_singleton=spec.singleton is not None)
    implied = make_deploy({}, publishes=publishes)
    if deploy.order is implied.order and not (deploy.allows_overlap and deploy.order is UpdateOrder.START_FIRST):
        return _fields(deploy, base=implied)
    return {"order": deploy.order.value} | _fields(deploy, base=make_deploy({"order": deploy.order}, publishes=False))


def _job(job: JobSpec) -> Value:
    return _value(job.command) if job.service is None else _fields(job)


def _networks(spec: ServiceSpec) -> Table:
    options = network_of(spec)
    table: Table = {"network_mode": options.mode} if options.mode else {}
    if options.definitions or options.attachments:
        table["networks"] = {
            name: _definition(options.definitions.get(name, NetworkDefinition()))
            | _fields(options.attachments.get(name, NetworkAttachment()))
            for name in spec.networks
        }
    elif spec.networks != (() if options.mode else ("default",)):
        table["networks"] = _value(spec.networks)
    return table | {"links": _value(options.links)} if options.links else table


def _definition(network: NetworkDefinition) -> Table:
    ipam = {"driver": network.ipam_driver, "config": network.pools, "options": network.ipam_options}
    given = {key: _value(value) for key, value in ipam.items() if value}
    table = _fields(network, skip=("ipam_driver", "pools", "ipam_options"))
    return table | {"ipam": given} if given else table


def _ingress(ingress: IngressSpec) -> Table:
    table = _fields(ingress, skip=("rules", "acme", "uses_ingress_ca", "declines_redirect", "passes_tls")) | _rules(
        ingress.rules, NO_RULES
    )
    if ingress.acme or ingress.passes_tls:
        table["tls"] = "acme" if ingress.acme else "passthrough"
    elif ingress.uses_ingress_ca:
        table["tls"] = "internal"
    if ingress.declines_redirect:
        table.setdefault("https", "both")
    if ingress.proxy_protocol:
        table["proxy_protocol"] = f"v{ingress.proxy_protocol}"
    if ingress.unheld_calls == (ALL_CALLS,):
        table["unheld_calls"] = True
    if ingress.pages:
        table["pages"] = {kind: {"text": page} for kind, page in ingress.pages.items()}
    return table


def _rules(rules: RouteRules, inherited: RouteRules) -> Table:
    table = _fields(rules, base=inherited)
    if rules.hold is None and "hold" in table:
        table["hold"] = True
    return table | {"users": _secret(rules.users)} if rules.users and "users" in table else table


def _route(route: RouteSpec, inherited: RouteRules) -> Table:
    table = _fields(route, skip=("rules", "strip_path") if route.new_path else ("rules",)) or {"path": route.path}
    if route.headers:
        table["headers"] = {name: value or True for name, value in route.headers.items()}
    if route.rules is not None:
        # A route has rules of its own only if it sets at least one.
        table |= _rules(route.rules, inherited) or {"compress": route.rules.compress}
    return table


def _secret(name: str) -> str:
    return f"${{secrets.{name}}}"


_WRITERS: Final[Mapping[type, Callable[[Any], Value]]] = {
    UpdateSetting: _updates,
    BlockIo: _block_io,
    DisconnectSpec: _disconnect,
    IngressSpec: _ingress,
    JobSpec: _job,
    MountSpec: _mount,
    PortSpec: _port,
    ProbeSpec: _probe,
    RelayedPort: lambda one: one.port if one.listen == one.port else f"{one.listen}:{one.port}",
    RestartSpec: _restart,
    PostgresSpec: _replication,
    TlsSpec: lambda tls: {"certificate": _secret(tls.certificate), "key": _secret(tls.key)},
}
