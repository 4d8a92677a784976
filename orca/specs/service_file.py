"""Read the `[[service]]` tables of a TOML service file into specs."""

from typing import Final

from msgspec.structs import replace

from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceName, service_id
from orca.model.images.build import BuildSpec
from orca.model.spec.service import (
    ContainerImage,
    LogSpec,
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
from orca.specs.extension_names import EXTENSION
from orca.specs.failover_setting import read_file_failover
from orca.specs.network_options import with_service_file_networks
from orca.specs.parse_tree import Node
from orca.specs.placement import read_mode
from orca.specs.reader_types import SERVICES_MAX, Context, ReadService
from orca.specs.service_file_fields import (
    read_dependencies,
    read_deploy,
    read_env,
    read_healthcheck,
    read_log,
    read_mounts,
    read_ports,
    read_probes,
    read_resources,
    read_restart,
)
from orca.specs.shared_settings import (
    SHARED_KEYS,
    is_wasm_service,
    note_key,
    read_module,
    refuse_container_keys,
    with_shared_settings,
)
from orca.specs.typed_cursor import Item, Section
from orca.specs.update_setting import read_file_updates

_CONTAINER_KEYS: Final = ("image", "build", "pull", "network_mode", "links", "healthcheck", *SERVICE_FILE_KEYS)
_COMMON_KEYS: Final = (
    *("name", "project", "replicas", "port", "ports", "env", "resources", "volumes", "mounts", "networks"),
    *("aliases", "restart", "stop_timeout", "labels", "depends_on", "log", "mode"),
)
SERVICE_KEYS: Final = (*_COMMON_KEYS, *SHARED_KEYS, *_CONTAINER_KEYS)
_FILE_KEYS: Final = ("project", "failover", "history", "updates", "service")
_ELSEWHERE: Final = {EXTENSION: "write `failover = true` or `history = true` before the first table"}


def read_service_file(root: Node, context: Context) -> list[ReadService]:
    """Read every service. Problems are recorded in `context.findings`."""
    top = Section(Item(root, "", context.findings), _FILE_KEYS, elsewhere=_ELSEWHERE)
    context = replace(context, failover=read_file_failover(top.get("failover"), top.get("history")))
    context = replace(context, updates=read_file_updates(top.get("updates")))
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
    for field in ("name", "project", "replicas", "env", "resources", "labels", "networks", "aliases", "restart"):
        note_key(origins, section, field, field)
    for field in ("depends_on", "log", "mounts", "mode", "healthcheck"):
        note_key(origins, section, field, field)
    note_key(origins, section, "stop_timeout_s", "stop_timeout")
    dependencies = section.get("depends_on")
    spec = ServiceSpec(
        name=name,
        source=source,
        project=project,
        replicas=section.read("replicas", Item.integer, 1),
        ports=read_ports(section, origins),
        env=section.read("env", read_env, {}),
        resources=section.read("resources", read_resources, Resources()),
        mounts=read_mounts(section, origins, context),
        aliases=section.read("aliases", Item.strings, ()),
        restart=section.read("restart", read_restart, RestartSpec()),
        stop_timeout_s=section.read("stop_timeout", Item.duration, 10.0),
        labels=section.read("labels", Item.string_map, {}),
        mode=section.read("mode", read_mode, ServiceMode.REPLICATED),
        depends_on=() if dependencies is None else read_dependencies(dependencies, origins),
        log=section.read("log", read_log, LogSpec()),
        healthcheck=section.read("healthcheck", read_healthcheck, None),
    )
    spec = with_shared_settings(spec, section, origins, context)
    publishes = needs_stop_first(spec.ports, spec.resources, is_singleton=spec.singleton is not None)
    answers = not (isinstance(source, WasmModule) and source.world is WasmWorld.COMMAND)
    spec = replace(
        spec,
        **read_probes(section, origins, spec.ports if answers else ()),
        deploy=read_deploy(section.get("deploy"), spec.replicas, publishes=publishes),
    )
    spec = with_service_file_networks(spec, section, origins)
    return ReadService(id=service_id(project, name), item=item, spec=spec, origins=origins, build=build)


def needs_stop_first(ports: tuple[PortSpec, ...], resources: Resources, *, is_singleton: bool) -> bool:
    """Return whether a service is updated stop-first by default, because two replicas cannot run side by side."""
    return is_singleton or resources.gpu is not None or any(port.host_port is not None for port in ports)


def _source(
    section: Section, name: ServiceName, project: ProjectName, context: Context, origins: dict[str, Item]
) -> tuple[WorkloadSource, BuildSpec | None]:
    if is_wasm_service(section, has_image=section.has("image", "build")):
        refuse_container_keys(section, _CONTAINER_KEYS)
        return read_module(section, context, origins), None
    return _container(section, name, project, context, origins)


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
