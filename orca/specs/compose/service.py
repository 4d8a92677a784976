"""Convert one entry of a Compose file's `services:` to a spec."""

from typing import Final

from msgspec.structs import replace

from orca.model.ids import service_id
from orca.model.spec.service import LogSpec, PlacementSpec, PlacementStrategy, ServiceSpec
from orca.model.volumes.storage import pinned_volumes
from orca.model.volumes.use import expects_one_host
from orca.specs.compose.configs_and_secrets import read_files
from orca.specs.compose.container import read_container, read_log, read_resources, with_nested_options
from orca.specs.compose.environment import read_environment
from orca.specs.compose.key_support import (
    DEPLOY_IGNORED,
    DEPLOY_KEYS,
    SERVICE_IGNORED,
    SERVICE_KEYS,
    SERVICE_UNSUPPORTED,
)
from orca.specs.compose.labels import identifying_labels, read_routes, read_service_labels
from orca.specs.compose.networks import with_networks
from orca.specs.compose.placement import read_placement
from orca.specs.compose.platform import with_platform
from orca.specs.compose.ports import read_ports
from orca.specs.compose.restart_dependencies_and_updates import with_lifecycle
from orca.specs.compose.top_level_declarations import ComposeService
from orca.specs.compose.volumes import read_mounts
from orca.specs.compose.x_orca import open_block, read_wasm, with_block, with_block_probes
from orca.specs.reader_types import Context, ReadService, note_origins
from orca.specs.shared_settings import SHARED_KEYS
from orca.specs.typed_cursor import Item, Section

_IN_BLOCK: Final = dict.fromkeys(SHARED_KEYS, "put it in the service's `x-orca:` block")
_IN_DEPLOY: Final = dict.fromkeys(("before", "after", "strategy"), "put it under `deploy` in the `x-orca:` block")


def open_service(item: Item) -> Section:
    """Open the service's table, recording unknown and unsupported keys."""
    return Section(
        item,
        SERVICE_KEYS,
        refused=SERVICE_UNSUPPORTED,
        ignored=SERVICE_IGNORED,
        elsewhere=_IN_BLOCK,
        allows_extensions=True,
    )


def read_service(service: ComposeService, context: Context) -> ReadService:
    """Read one service. Problems are recorded in `context.findings`."""
    section = open_service(service.item)
    origins: dict[str, Item] = {}
    _note_fields(section, origins)
    given = section.get("deploy")
    deploy = (
        None
        if given is None
        else Section(given, DEPLOY_KEYS, ignored=DEPLOY_IGNORED, elsewhere=_IN_DEPLOY, allows_extensions=True)
    )
    replicas = _replicas(section, deploy, origins)
    block = open_block(section)
    module = None if block is None else read_wasm(block, section, context, origins)
    source, build = read_container(section, service, context, origins) if module is None else (module, None)
    ports = read_ports(section, origins)
    labels, from_labels = read_service_labels(section, deploy, context, origins)
    placement = None if deploy is None else deploy.get("placement")
    resources = None if deploy is None else deploy.get("resources")
    spec = ServiceSpec(
        name=service.name,
        source=source,
        project=service.project,
        replicas=replicas,
        ports=ports,
        routes=read_routes(from_labels, ports, origins),
        env=read_environment(section, context, origins),
        resources=read_resources(section, resources),
        mounts=read_mounts(section, origins, service.name, service.declared, context),
        files=read_files(section, origins, service.declared, context),
        labels=labels,
        placement=PlacementSpec() if placement is None else read_placement(placement),
        log=section.read("logging", read_log, LogSpec()),
        failover=context.failover,
        updates=context.updates,
    )
    if module is None:
        spec = replace(spec, labels=labels | identifying_labels(section, service, context))
        spec = with_nested_options(spec, section, resources, origins)
        spec, build = with_platform(spec, build, section)
    if block is not None:
        spec = with_block(spec, block, service, context, origins)
    if spec.postgres is not None and module is None and not section.has("init"):
        # The first process is then Orca's script, which leaves it to an init to reap orphans.
        spec = replace(spec, source=replace(spec.source, init=True))
    spec = with_networks(spec, section, service, origins)
    spec = with_lifecycle(spec, section, deploy, service, from_labels, origins, block=block)
    if block is not None:
        spec = with_block_probes(spec, block, origins)
    if (spec.replicas > 1 or spec.scale) and pinned_volumes(spec) and not expects_one_host(spec):
        # Nothing else in this spec tells the scheduler that its replicas share their volumes.
        spec = replace(spec, placement=replace(spec.placement, strategy=PlacementStrategy.BIN_PACK))
    return ReadService(
        id=service_id(service.project, service.name), item=service.item, spec=spec, origins=origins, build=build
    )


def _note_fields(section: Section, origins: dict[str, Item]) -> None:
    fields = {
        "environment": "env",
        "labels": "labels",
        "networks": "networks",
        "deploy": "deploy",
        "depends_on": "depends_on",
        "logging": "log",
        "restart": "restart",
        "stop_grace_period": "stop_timeout_s",
        "mem_limit": "resources.memory_bytes",
        "cpus": "resources.cpu_milli",
        "pids_limit": "resources.pids_max",
        "gpus": "resources.gpu",
    }
    for key, field in fields.items():
        if (item := section.get(key)) is not None:
            note_origins(origins, field, item)
    if (deploy := section.get("deploy")) is not None and deploy.is_table:
        for key, item in deploy.entries():
            if key == "resources":
                origins["resources"] = item
            elif key == "placement":
                origins["placement"] = item


def _replicas(section: Section, deploy: Section | None, origins: dict[str, Item]) -> int:
    given = None if deploy is None else deploy.get("replicas")
    given = section.get("scale") if given is None else given
    if given is None:
        return 1
    origins["replicas"] = given
    count = given.integer()
    return 1 if count is None else count
