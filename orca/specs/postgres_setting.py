"""Read and validate `postgres`, which replicates a database to other nodes."""

import re
from collections.abc import Iterator
from typing import Final

from orca.model.postgres import PostgresSpec, Priority
from orca.model.spec.connectivity import holds_host_resource, network_of
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.volumes.storage import VolumeKind, pinned_volumes
from orca.specs.error_collector import Fault
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import between

STANDBYS_MAX: Final = 4
_SETTING: Final = re.compile(r"(?:--|-c\s*)?([\w-]+)=(.*)", re.DOTALL)
_ON: Final = ("on", "true", "yes", "1")
_ALLOWED_VALUES: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(("fsync", "full_page_writes", "hot_standby", "wal_log_hints"), _ON),
    **dict.fromkeys(("synchronous_standby_names", "primary_conninfo", "primary_slot_name", "data_directory"), ()),
    "synchronous_commit": (*_ON, "remote_apply"),
    "wal_level": ("replica", "logical"),
}


def read_postgres(item: Item) -> PostgresSpec | None:
    """Read `true`, `false` or `{ standbys, prefer, rebuild_after }`."""
    default = PostgresSpec()
    if not item.is_table:
        return default if item.boolean() else None
    table = Section(item, ("standbys", "prefer", "rebuild_after"))
    prefer = read_priority(table)
    return PostgresSpec(
        standbys=table.read("standbys", Item.integer, default.standbys),
        prefer=prefer or default.prefer,
        is_strict=prefer is Priority.DURABILITY,
        rebuild_after_s=table.read("rebuild_after", Item.duration, default.rebuild_after_s),
    )


def read_priority(table: Section) -> Priority | None:
    """Read `prefer`; None if it is not set."""
    item = table.get("prefer")
    return None if item is None else item.choice({priority.value: priority for priority in Priority})


def find_postgres_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate `postgres`, and report the settings that replication cannot work with."""
    if (postgres := spec.postgres) is None:
        return
    yield from between(1, STANDBYS_MAX)("postgres.standbys", postgres.standbys)
    yield from between(1, 31 * 86_400, " s")("postgres.rebuild_after", postgres.rebuild_after_s)
    if not isinstance(spec.source, ContainerImage):
        yield Fault("postgres", "a Wasm service cannot run Postgres", 'image = "postgres:17"')
        return
    for conflict in _conflicts(spec, spec.source):
        yield Fault("postgres", f"a replicated database cannot have {conflict}", "the service without that setting")
    if len([one for one in pinned_volumes(spec) if one.kind is not VolumeKind.IMAGE]) != 1:
        yield Fault(
            "postgres",
            "a replicated database needs exactly one writable volume, for its data; make other mounts read-only",
            'volumes = ["pgdata:/var/lib/postgresql"] for Postgres 18 and later, or '
            '["pgdata:/var/lib/postgresql/data"] for 17 and earlier',
        )


def _conflicts(spec: ServiceSpec, source: ContainerImage) -> Iterator[str]:
    command = source.command or ("postgres",)
    found = {
        "more than one replica, or autoscaling": spec.replicas > 1 or spec.scale is not None or spec.is_global,
        "a schedule, or the restart policy of a job": spec.is_job,
        "`singleton`": spec.singleton is not None,
        "`standby`, which copies files": spec.standby is not None,
        "a placement on one node or beside another service": spec.placement.node or spec.placement.beside,
        "a canary or blue-green strategy": spec.deploy.strategy is not DeployStrategy.ROLLING,
        "a network mode or a static address": network_of(spec).mode or holds_host_resource(spec),
        "its own entrypoint": source.entrypoint is not None,
        "a command other than `postgres` and its options": command[0] != "postgres" and command[0][:1] != "-",
        "the option -F or -D": any(one.startswith(("-F", "-D")) for one in command),
    }
    yield from (conflict for conflict, is_found in found.items() if is_found)
    for setting in filter(None, map(_SETTING.fullmatch, command)):
        name, value = setting[1].lower().replace("-", "_"), setting[2].lower()
        if value not in _ALLOWED_VALUES.get(name, (value,)):
            yield f"the setting {name}{f'={value}' if _ALLOWED_VALUES[name] else ''}"
