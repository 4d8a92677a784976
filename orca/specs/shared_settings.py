"""The settings that a `[[service]]` table and the `x-orca` block of a Compose service share."""

from typing import Final

from msgspec.structs import replace

from orca.model.ids import BlobDigest
from orca.model.spec.service import DEFAULT_PRIORITY, DisconnectSpec, PortSpec, ServiceSpec, WasmModule, WasmWorld
from orca.specs.cron_schedule import read_schedule_and_triggers
from orca.specs.error_collector import shown
from orca.specs.failover_setting import read_service_failover
from orca.specs.file_standby_setting import read_file_standby
from orca.specs.ingress import read_ingress
from orca.specs.placement import read_disconnect, read_placement
from orca.specs.postgres_setting import read_postgres
from orca.specs.reader_types import Context, note_origins
from orca.specs.routes import read_routes
from orca.specs.scaling import read_scale
from orca.specs.service_file_fields import read_files
from orca.specs.singleton import read_singleton
from orca.specs.stored_content import read_digest
from orca.specs.typed_cursor import Item, Section
from orca.specs.update_setting import read_updates
from orca.specs.volume_backup_setting import read_backup

WASM_KEYS: Final = ("module", "world", "args", "request_timeout", "allowed_hosts", "orca_env")
SHARED_KEYS: Final = (
    *("runtime", "domain", "domains", "path", "routes", "triggers", "ingress", "internal", "drain_timeout"),
    *("health", "readiness", "liveness", "startup", "files", "deploy", "placement", "priority", "preempt"),
    *("disconnect", "schedule", "singleton", "scale", "backup", "standby", "postgres", "failover", "history"),
    "updates",
    *WASM_KEYS,
)
_WASM_PORT: Final = 80
"""Default port of a Wasm service with a route. Only the proxy sees it."""


def with_shared_settings(
    spec: ServiceSpec, section: Section, origins: dict[str, Item], context: Context
) -> ServiceSpec:
    """Add `SHARED_KEYS` to `spec`, except for the module, probes and `deploy`, whose defaults depend on the format."""
    for key in ("placement", "deploy", "priority", "disconnect", "schedule", "singleton", "scale", "backup", "standby"):
        note_key(origins, section, key, key)
    for key in ("postgres", "failover", "history", "updates"):
        note_key(origins, section, key, key)
    note_key(origins, section, "preempts", "preempt")
    note_key(origins, section, "drain_timeout_s", "drain_timeout")
    ingress = read_ingress(section.get("ingress"), origins, spec.name, context)
    routes = read_routes(section, origins, ingress.rules, spec.name, context) or spec.routes
    needs_port = isinstance(spec.source, WasmModule) and routes and not spec.ports
    scale = section.read("scale", read_scale, None)
    return replace(
        spec,
        replicas=spec.replicas if scale is None or "replicas" in origins else max(1, scale.copies_min),
        ports=(PortSpec(port=_WASM_PORT),) if needs_port else spec.ports,
        routes=routes,
        ingress=ingress,
        files=read_files(section, origins, context, spec.files),
        internal=section.read("internal", Item.boolean, False),
        drain_timeout_s=section.read("drain_timeout", Item.duration, 10.0),
        placement=section.read("placement", read_placement, spec.placement),
        priority=section.read("priority", Item.integer, DEFAULT_PRIORITY),
        preempts=section.read("preempt", Item.boolean, False),
        disconnect=section.read("disconnect", read_disconnect, DisconnectSpec()),
        schedule=read_schedule_and_triggers(section, origins),
        singleton=section.read("singleton", read_singleton, None),
        scale=scale,
        backup=section.read("backup", read_backup, None),
        standby=section.read("standby", read_file_standby, None),
        postgres=section.read("postgres", read_postgres, None),
        failover=read_service_failover(section.get("failover"), context.failover, section.get("history")),
        updates=read_updates(section.get("updates"), context.updates),
    )


def note_key(origins: dict[str, Item], section: Section, field: str, key: str) -> None:
    """Record the item of `key` and its children as the origin of `field`."""
    if (item := section.get(key)) is not None:
        note_origins(origins, field, item)


def is_wasm_service(section: Section, *, has_image: bool) -> bool:
    """Return whether the service is a Wasm module, and report the shared keys that contradict that."""
    runtime = section.read("runtime", lambda item: item.choice({"docker": "docker", "wasm": "wasm"}), None)
    is_wasm = section.has("module") or (runtime == "wasm" and not has_image)
    if (given := section.get("runtime")) is not None and runtime is not None and (runtime == "wasm") is not is_wasm:
        has, needs = ("a module", "wasm") if is_wasm else ("no module", "docker")
        given.refuse(f"runtime {shown(runtime)} does not match: the service has {has}", needs)
    for key in () if is_wasm else WASM_KEYS:
        if (entry := section.get(key)) is not None:
            entry.refuse(f"{key!r} is for Wasm modules; this service is a container", "image, command, entrypoint")
    return is_wasm


def refuse_container_keys(section: Section, keys: tuple[str, ...]) -> None:
    """Report those of `keys` that a Wasm service sets."""
    for key in keys:
        if (entry := section.get(key)) is not None:
            entry.refuse(f"{key!r} is for containers; this service is a Wasm module", ", ".join(WASM_KEYS))


def read_module(section: Section, context: Context, origins: dict[str, Item]) -> WasmModule:
    """Read `WASM_KEYS`."""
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
        content = context.files.load(module, text, is_inline=False, is_remembered=False)
        path = text.replace("\\", "/").rsplit("/", 1)[-1]
        if content is not None:
            digest = context.files.keep(content)
    for field, key in (("args", "args"), ("request_timeout_s", "request_timeout"), ("world", "world")):
        if (entry := section.get(key)) is not None:
            origins[f"source.{field}"] = entry
    note_key(origins, section, "source.allowed_hosts", "allowed_hosts")
    return WasmModule(
        module=digest,
        name=path,
        world=section.read("world", lambda item: item.choice({w.value: w for w in WasmWorld}), WasmWorld.AUTO),
        args=section.read("args", Item.strings, ()),
        request_timeout_s=section.read("request_timeout", Item.duration, 30.0),
        allowed_hosts=section.read("allowed_hosts", Item.strings, ()),
        has_orca_env=section.read("orca_env", Item.boolean, True),
    )
