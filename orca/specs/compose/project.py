"""Read the top level of a Compose file and select its active services."""

from typing import Final

from msgspec.structs import replace

from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceName, dns_label
from orca.specs.compose.networks import connect_services
from orca.specs.compose.restart_dependencies_and_updates import waits_for_completion
from orca.specs.compose.service import read_service
from orca.specs.compose.top_level_block import read_top_level_failover, read_top_level_updates
from orca.specs.compose.top_level_declarations import ComposeService, Declared
from orca.specs.compose.volumes import read_volume_definitions, share_volumes
from orca.specs.compose.x_orca import TOP_LEVEL_KEYS
from orca.specs.error_collector import shown
from orca.specs.parse_tree import Node
from orca.specs.reader_types import SERVICES_MAX, Context, ReadService
from orca.specs.typed_cursor import Item, Section

FILE_KEYS: Final = ("name", "version", "services", "networks", "volumes", "configs", "secrets")

FILE_UNSUPPORTED: Final = {
    "models": "run the model as a service",
}

_ELSEWHERE: Final = dict.fromkeys(TOP_LEVEL_KEYS, "put it in a top-level `x-orca:` block")
_EVERY_PROFILE: Final = "*"


def read_compose_file(root: Node, context: Context) -> list[ReadService]:
    """Read every active service. Problems are recorded in `context.findings`."""
    item = Item(root, "", context.findings)
    top = Section(item, FILE_KEYS, refused=FILE_UNSUPPORTED, elsewhere=_ELSEWHERE, allows_extensions=True)
    context = replace(context, failover=read_top_level_failover(root, context.findings))
    context = replace(context, updates=read_top_level_updates(root, context.findings))
    if (version := top.get("version")) is not None:
        version.ignore("the version key is obsolete")
    project = context.project or ProjectName(top.read("name", Item.filled_text, DEFAULT_PROJECT))
    given = top.get("services")
    entries = [] if given is None else given.entries()
    if len(entries) > SERVICES_MAX:
        context.findings.refuse(1, "services", f"too many services: {len(entries)}", f"at most {SERVICES_MAX}")
        return []
    if not entries and item.is_table:
        context.findings.refuse(1, "services", "the file defines no services", "services: with at least one entry")
    declared = _declared(top, dict(entries))
    names = {raw: _orca_name(raw, entry) for raw, entry in entries}
    inactive = frozenset(raw for raw, entry in entries if not _is_active(entry, context.profiles))
    completed = {name for raw, entry in entries if raw not in inactive for name in waits_for_completion(entry)}
    read: list[ReadService] = []
    for raw, entry in entries:
        if raw in inactive:
            entry.ignore("the service is disabled: none of its profiles is active")
            continue
        service = ComposeService(
            item=entry,
            raw_name=raw,
            name=names[raw],
            project=project,
            names=names,
            inactive=inactive,
            completes=raw in completed,
            declared=declared,
        )
        read.append(read_service(service, context))
    if entries and not read:
        context.findings.refuse(given.line if given else 1, "services", "all services are disabled by their profiles")
    return connect_services(share_volumes(read, names), declared)


def _declared(top: Section, services: dict[str, Item]) -> Declared:
    networks = {} if (given := top.get("networks")) is None else dict(given.entries())
    volumes = read_volume_definitions(top.get("volumes"))
    configs = {} if (given := top.get("configs")) is None else dict(given.entries())
    secrets = {} if (given := top.get("secrets")) is None else dict(given.entries())
    return Declared(
        networks=frozenset(networks),
        volumes={key: options.engine_name or key for key, options in volumes.items()},
        volume_options=volumes,
        configs=configs,
        secrets=secrets,
        network_definitions=networks,
        services=services,
    )


def _orca_name(raw: str, item: Item) -> ServiceName:
    """Convert `raw` to a DNS label. The original name remains a network alias."""
    name = dns_label(raw)
    if not name or name == raw or len(raw) > 63:
        return ServiceName(raw)
    item.ignore(f"the service is renamed to {shown(name)}; other services can still reach it as {shown(raw)}")
    return ServiceName(name)


def _is_active(item: Item, profiles: frozenset[str]) -> bool:
    value = item.node.value
    if not isinstance(value, dict) or "profiles" not in value:
        return True
    entry = dict(item.entries())["profiles"]
    wanted = entry.strings()
    return not wanted or _EVERY_PROFILE in profiles or any(profile in profiles for profile in wanted)
