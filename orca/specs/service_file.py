"""Read the `[[service]]` tables of a TOML service file into specs."""

from typing import Final

from orca.model.build import BuildSpec
from orca.model.ids import DEFAULT_PROJECT, BlobDigest, ProjectName, ServiceName, service_id
from orca.model.spec import (
    DEFAULT_PRIORITY,
    ContainerImage,
    DisconnectSpec,
    LogSpec,
    PlacementSpec,
    PortSpec,
    PullPolicy,
    Resources,
    RestartSpec,
    ServiceMode,
    ServiceSpec,
    WasmModule,
    WasmWorld,
    WorkloadSource,
)
from orca.specs.build_section import read_build
from orca.specs.container_options import SERVICE_FILE_KEYS, read_options
from orca.specs.cron_schedule import read_schedule_and_triggers
from orca.specs.error_collector import shown
from orca.specs.ingress import read_ingress
from orca.specs.network_options import with_service_file_networks
from orca.specs.parse_tree import Node
from orca.specs.placement import read_disconnect, read_mode, read_placement
from orca.specs.reader_types import SERVICES_MAX, Context, ReadService, note_origins
from orca.specs.routes import read_routes
from orca.specs.scaling import read_scale
from orca.specs.service_file_fields import (
    read_dependencies,
    read_deploy,
    read_env,
    read_files,
    read_healthcheck,
    read_log,
    read_mounts,
    read_ports,
    read_probes,
    read_resources,
    read_restart,
)
from orca.specs.singleton import read_singleton
from orca.specs.stored_content import read_digest
from orca.specs.typed_cursor import Item, Section
from orca.specs.volume_backup_setting import read_backup

_CONTAINER_KEYS: Final = ("image", "build", "pull", "network_mode", "links", "healthcheck", *SERVICE_FILE_KEYS)
_WASM_KEYS: Final = ("module", "world", "args", "request_timeout", "allowed_hosts", "orca_env")
_COMMON_KEYS: Final = (
    *("name", "project", "runtime", "replicas", "port", "ports", "domain", "domains", "path", "routes", "triggers"),
    *("health", "readiness", "liveness", "startup", "env", "resources", "volumes", "mounts", "files", "networks"),
    *("aliases", "internal", "restart", "stop_timeout", "drain_timeout", "labels", "placement", "deploy"),
    *("depends_on", "log", "ingress", "mode", "priority", "preempt", "disconnect", "schedule", "singleton", "scale"),
    "backup",
)
SERVICE_KEYS: Final = (*_COMMON_KEYS, *_CONTAINER_KEYS, *_WASM_KEYS)
_WASM_PORT: Final = 80
"""Default port of a Wasm service with a route. Only the proxy sees it."""


def read_service_file(root: Node, context: Context) -> list[ReadService]:
    """Read every service. Problems are recorded in `context.findings`."""
    top = Section(Item(root, "", context.findings), ("project", "service"))
    project = ProjectName(top.read("project", Item.filled_text, context.project or DEFAULT_PROJECT))
    services = top.get("service")
    if services is None:
        context.findings.refuse(
            1, "service", "the file defines no services", '[[service]] with name = "…" and image = "…"'
        )
        return []
    if services.is_table:
        services.refuse("service must be an array of tables", "[[service]] with double brackets")
        return []
    items = services.items()
    if len(items) > SERVICES_MAX:
        services.refuse(f"too many services in one file: {len(items)}", f"at most {SERVICES_MAX}")
        return []
    if not items:
        services.refuse("the file defines no services", '[[service]] with name = "…" and image = "…"')
    return [_service(item, index, project, context) for index, item in enumerate(items)]


def _service(item: Item, index: int, project: ProjectName, context: Context) -> ReadService:
    section = Section(item, SERVICE_KEYS)
    origins: dict[str, Item] = {}
    name = ServiceName(section.read("name", Item.text, f"service-{index}"))
    if not section.has("name"):
        item.refuse("the service has no name", 'name = "web"')
    project = ProjectName(section.read("project", Item.text, project))
    source, build = _source(section, name, project, context, origins)
    ports = read_ports(section, origins)
    ingress = read_ingress(section.get("ingress"), origins, name, context)
    routes = read_routes(section, origins, ingress.rules, name, context)
    if isinstance(source, WasmModule) and routes and not section.has("port", "ports"):
        ports = (PortSpec(port=_WASM_PORT),)
    scale = section.read("scale", read_scale, None)
    replicas = section.read("replicas", Item.integer, 1 if scale is None else max(1, scale.copies_min))
    resources = section.read("resources", read_resources, Resources())
    is_singleton = (alone := section.get("singleton")) is not None and not alone.is_false
    publishes = needs_stop_first(ports, resources, is_singleton=is_singleton)
    answers = not (isinstance(source, WasmModule) and source.world is WasmWorld.COMMAND)
    for field in ("name", "project", "replicas", "env", "resources", "labels", "networks", "aliases", "restart"):
        _note(origins, section, field, field)
    for field in ("depends_on", "log", "placement", "deploy", "mounts", "mode", "priority", "disconnect", "schedule"):
        _note(origins, section, field, field)
    for field in ("singleton", "scale", "backup", "healthcheck"):
        _note(origins, section, field, field)
    _note(origins, section, "preempts", "preempt")
    _note(origins, section, "stop_timeout_s", "stop_timeout")
    _note(origins, section, "drain_timeout_s", "drain_timeout")
    dependencies = section.get("depends_on")
    probes = read_probes(section, origins, ports if answers else ())
    spec = ServiceSpec(
        name=name,
        source=source,
        project=project,
        replicas=replicas,
        ports=ports,
        routes=routes,
        startup=probes.get("startup"),
        readiness=probes.get("readiness"),
        liveness=probes.get("liveness"),
        env=section.read("env", read_env, {}),
        resources=resources,
        mounts=read_mounts(section, origins, context),
        files=read_files(section, origins, context),
        aliases=section.read("aliases", Item.strings, ()),
        internal=section.read("internal", Item.boolean, False),
        restart=section.read("restart", read_restart, RestartSpec()),
        stop_timeout_s=section.read("stop_timeout", Item.duration, 10.0),
        drain_timeout_s=section.read("drain_timeout", Item.duration, 10.0),
        ingress=ingress,
        labels=section.read("labels", Item.string_map, {}),
        placement=section.read("placement", read_placement, PlacementSpec()),
        mode=section.read("mode", read_mode, ServiceMode.REPLICATED),
        priority=section.read("priority", Item.integer, DEFAULT_PRIORITY),
        preempts=section.read("preempt", Item.boolean, False),
        disconnect=section.read("disconnect", read_disconnect, DisconnectSpec()),
        deploy=read_deploy(section.get("deploy"), replicas, publishes=publishes),
        depends_on=() if dependencies is None else read_dependencies(dependencies, origins),
        log=section.read("log", read_log, LogSpec()),
        schedule=read_schedule_and_triggers(section, origins),
        singleton=section.read("singleton", read_singleton, None),
        scale=scale,
        backup=section.read("backup", read_backup, None),
        healthcheck=section.read("healthcheck", read_healthcheck, None),
    )
    spec = with_service_file_networks(spec, section, origins)
    return ReadService(id=service_id(project, name), item=item, spec=spec, origins=origins, build=build)


def needs_stop_first(ports: tuple[PortSpec, ...], resources: Resources, *, is_singleton: bool) -> bool:
    """Return whether a service is updated stop-first by default, because two replicas cannot run side by side."""
    return is_singleton or resources.gpu is not None or any(port.host_port is not None for port in ports)


def _note(origins: dict[str, Item], section: Section, field: str, key: str) -> None:
    """Record the item of `key` and its children as the origin of `field`."""
    item = section.get(key)
    if item is not None:
        note_origins(origins, field, item)


def _source(
    section: Section, name: ServiceName, project: ProjectName, context: Context, origins: dict[str, Item]
) -> tuple[WorkloadSource, BuildSpec | None]:
    module = section.get("module")
    runtime = section.read("runtime", lambda item: item.choice({"docker": "docker", "wasm": "wasm"}), None)
    is_wasm = module is not None or (runtime == "wasm" and not section.has("image", "build"))
    if (given := section.get("runtime")) is not None and runtime is not None and (runtime == "wasm") is not is_wasm:
        has, needs = ("a module", "wasm") if is_wasm else ("no module", "docker")
        given.refuse(f"runtime {shown(runtime)} does not match: the service has {has}", needs)
    if is_wasm:
        for key in _CONTAINER_KEYS:
            if (entry := section.get(key)) is not None:
                entry.refuse(f"{key!r} is for containers; this service is a Wasm module", ", ".join(_WASM_KEYS))
        return _module(section, context, origins), None
    for key in _WASM_KEYS:
        if (entry := section.get(key)) is not None:
            entry.refuse(f"{key!r} is for Wasm modules; this service is a container", "image, command, entrypoint")
    return _container(section, name, project, context, origins)


def _module(section: Section, context: Context, origins: dict[str, Item]) -> WasmModule:
    digest, path = BlobDigest("sha256:" + "0" * 64), ""
    module = section.get("module")
    if module is None:
        section.item.refuse("a Wasm service needs a module", 'module = "./web.wasm"')
    elif module.is_table:
        table = Section(module, ("name", "digest"))
        if not table.has("digest"):
            module.refuse("the module has no digest", 'module = "./web.wasm"')
        digest = table.read("digest", lambda item: read_digest(item, context), digest)
        path = table.read("name", Item.text, "")
    elif (text := module.filled_text()) is not None:
        content = context.files.load(module, text, is_inline=False)
        path = text.replace("\\", "/").rsplit("/", 1)[-1]
        if content is not None:
            digest = context.files.keep(content)
    for field, key in (("args", "args"), ("request_timeout_s", "request_timeout"), ("world", "world")):
        if (entry := section.get(key)) is not None:
            origins[f"source.{field}"] = entry
    _note(origins, section, "source.allowed_hosts", "allowed_hosts")
    return WasmModule(
        module=digest,
        name=path,
        world=section.read("world", lambda item: item.choice({w.value: w for w in WasmWorld}), WasmWorld.AUTO),
        args=section.read("args", Item.strings, ()),
        request_timeout_s=section.read("request_timeout", Item.duration, 30.0),
        allowed_hosts=section.read("allowed_hosts", Item.strings, ()),
        has_orca_env=section.read("orca_env", Item.boolean, True),
    )


def _container(
    section: Section, name: ServiceName, project: ProjectName, context: Context, origins: dict[str, Item]
) -> tuple[ContainerImage, BuildSpec | None]:
    plain = read_options(section, context, origins, is_compose=False)
    if pull := section.read("pull", lambda item: item.choice({one.value: one for one in PullPolicy}), None):
        plain["pull"] = pull
    if (image := section.get("image")) is not None:
        origins["source.image"] = image
    building = section.get("build")
    if image is None and building is None:
        section.item.refuse(
            "the service needs an image, a build or a module",
            'image = "nginx:alpine", build = "." or module = "./web.wasm"',
        )
    tag = section.read("image", Item.filled_text, f"{project}-{name}:latest" if building else "unreadable")
    build = None
    if building is not None:
        plain.setdefault("pull", PullPolicy.NEVER)  # the image exists only locally
        build = read_build(building, tag, name, project, context)
    return ContainerImage(image=tag, **plain), build
