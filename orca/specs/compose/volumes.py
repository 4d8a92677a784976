"""Read the volumes of a Compose file and the mounts of its services."""

import re
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from orca.model.ids import ServiceName
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import DependencySpec, MountKind, MountSpec
from orca.specs.compose.top_level_declarations import Declared
from orca.specs.container_option_readers import read_size
from orca.specs.error_collector import shown
from orca.specs.field_short_syntax import clean_target, read_volume, resolve_path
from orca.specs.mount_options import VOLUME_KEYS, read_volume_options, with_volume_options
from orca.specs.parse_tree import as_table
from orca.specs.reader_types import Context, ReadService
from orca.specs.typed_cursor import Item, Section

VOLUME_IGNORED: Final = {"labels": "volume labels are ignored"}
MOUNT_KEYS: Final = ("type", "source", "target", "read_only", "bind", "volume", "tmpfs", "x-orca-shared", "x-orca-data")


def read_volume_definitions(item: Item | None) -> dict[str, MountOptions]:
    """Read the top-level `volumes`."""
    found: dict[str, MountOptions] = {}
    entries = [] if item is None else item.entries()
    for key, entry in entries:
        found[key] = MountOptions()
        if entry.node.value is not None:
            table = Section(entry, VOLUME_KEYS, ignored=VOLUME_IGNORED, allows_extensions=True)
            found[key] = read_volume_options(table, key)
    for key, entry in entries:
        name = found[key].engine_name
        if name in found and not found[name].engine_name:
            entry.refuse(f"its name is also the key of volume {shown(name)}", f"`name:` for volume {name} too")
    return found


def read_mounts(
    section: Section, origins: dict[str, Item], service: str, declared: Declared, context: Context
) -> tuple[MountSpec, ...]:
    """Read `volumes` and `tmpfs`. An anonymous volume is named after its service and target."""
    found: list[MountSpec] = []
    for item in [] if (volumes := section.get("volumes")) is None else volumes.items():
        mount = (
            _long_volume(item, context) if item.is_table else read_volume(item, context.directory, context.environment)
        )
        if mount is None:
            continue
        if mount.kind is MountKind.VOLUME and not mount.source:
            name = service + re.sub(r"[^A-Za-z0-9_.]+", "-", mount.target)[:64].rstrip("-")
            item.ignore(f"the anonymous volume is named {name!r}")
            mount = replace(mount, source=name)
        elif mount.kind is MountKind.VOLUME:
            kept = declared.volumes.get(mount.source)
            if kept is None:
                allowed = "one of " + ", ".join(declared.volumes) if declared.volumes else "a name under `volumes:`"
                item.refuse(f"volume {shown(mount.source)} is not declared at the top level", allowed)
                continue
            options = declared.volume_options.get(mount.source, MountOptions())
            mount = with_volume_options(replace(mount, source=kept), options)
            _spend(item, mount)
        origins[f"mounts[{len(found)}]"] = item
        found.append(mount)
    for item in [] if (tmpfs := section.get("tmpfs")) is None else tmpfs.items_or_one():
        mount = _tmpfs(item)
        if mount is not None:
            origins[f"mounts[{len(found)}]"] = item
            found.append(mount)
    return tuple(found)


def _spend(item: Item, mount: MountSpec) -> None:
    """Charge for a mount that repeats a definition from elsewhere."""
    size = len(msgspec.json.encode(mount))
    item.spend(values=1, characters=size, steps=8 + size // 64)


def _long_volume(item: Item, context: Context) -> MountSpec | None:
    table = Section(
        item,
        MOUNT_KEYS,
        ignored={"consistency": "it has no effect on Linux"},
        refused={"image": "copy the files into the service's image with `COPY --from`"},
        allows_extensions=True,
    )
    kind = table.read("type", lambda one: one.choice({k.value: k for k in MountKind}), None)
    target = table.read("target", Item.filled_text, None)
    if kind is None or target is None:
        if not table.has("type") or not table.has("target"):
            item.refuse("the volume needs a type and a target", "type: volume, source: data, target: /data")
        return None
    source, given = table.read("source", Item.text, ""), table.get("source")
    if kind is MountKind.BIND and given is not None:
        source = resolve_path(given, source, context.directory, context.environment) or "/unreadable"
    mount = MountSpec(
        target=clean_target(target),
        kind=kind,
        source=source,
        read_only=table.read("read_only", Item.boolean, False),
        shared=table.read("x-orca-shared", Item.boolean, False),
        is_data=table.read("x-orca-data", Item.boolean, True),
    )
    for other in MountKind:
        if other is not kind and (unused := table.get(other.value)) is not None:
            unused.ignore(f"ignored for a mount of type {kind.value}")
    options = table.get(kind.value)
    return mount if options is None else _with_options(mount, options)


def _with_options(mount: MountSpec, item: Item) -> MountSpec:
    """Apply the `bind`, `volume` or `tmpfs` table of the long syntax."""
    if mount.kind is MountKind.BIND:
        refused = {"recursive": "mount the directories that the service needs one by one"}
        table = Section(item, ("create_host_path", "selinux", "propagation"), refused=refused, allows_extensions=True)
        propagation = table.read("propagation", Item.text, "").replace("rprivate", "")  # the default
        options = MountOptions(selinux=table.read("selinux", Item.text, ""), propagation=propagation)
        mount = replace(mount, must_exist=not table.read("create_host_path", Item.boolean, True))
    elif mount.kind is MountKind.VOLUME:
        refused = {"subpath": "mount the whole volume at another path, and point the program to the subdirectory"}
        table = Section(item, ("nocopy",), refused=refused, ignored=VOLUME_IGNORED, allows_extensions=True)
        options = MountOptions(no_copy=table.read("nocopy", Item.boolean, False))
    else:
        table = Section(item, ("size", "mode"), allows_extensions=True)
        mode = table.read("mode", _tmpfs_mode, None)
        options = MountOptions(tmpfs=() if mode is None else (f"mode={mode:o}",))
        mount = replace(mount, size_bytes=table.read("size", read_size, None))
    return replace(mount, options=options.or_none())


def _tmpfs_mode(item: Item) -> int | None:
    """Read a YAML integer, which is octal only with a leading zero."""
    text = item.text() or ""
    if not re.fullmatch(r"0o?[0-7]{0,4}|[1-9][0-9]{0,3}", text):
        item.refuse(f"invalid mode {shown(text)}", "01777")
        return None
    return int(text.replace("o", ""), 8 if text.startswith("0") else 10) & 0o7777


def _tmpfs(item: Item) -> MountSpec | None:
    text = item.filled_text()
    if text is None:
        return None
    target, _, listed = text.partition(":")
    size, flags = None, []
    for option in filter(None, listed.split(",")):
        name, _, value = option.partition("=")
        if name == "size" and value != "0" and not value.endswith("%"):
            size = Item(replace(item.node, value=value), item.key, item.findings).size()
        else:
            flags.append(option)
    options = MountOptions(tmpfs=tuple(flags)).or_none()
    return MountSpec(target=clean_target(target), kind=MountKind.TMPFS, size_bytes=size, options=options)


def share_volumes(services: list[ReadService], names: Mapping[str, ServiceName]) -> list[ReadService]:
    """Apply `volumes_from`: add the mounts of the other service, and start after it. `names` are the Orca names."""
    found = {service.spec.name: service for service in services}
    done: set[ServiceName] = set()

    def shared(name: ServiceName, depth: int) -> ReadService:
        listed = as_table(found[name].item.node).get("volumes_from")
        if name not in done and listed is not None and listed.value is not None and depth < 32:
            done.add(name)
            for item in dict(found[name].item.entries())["volumes_from"].items():
                other, _, mode = (item.text() or "").removeprefix("service:").partition(":")
                if names.get(other) not in found or mode not in {"", "ro", "rw"}:
                    allowed = "SERVICE or SERVICE:ro; for a container, mount its volume with `external: true`"
                    item.refuse(f"{shown(other)} is not a service of this deploy", allowed)
                else:
                    found[name] = _with_mounts_of(found[name], shared(names[other], depth + 1), item, mode == "ro")
        return found[name]

    return [shared(one.spec.name, 0) if found[one.spec.name].item is one.item else one for one in services]


def _with_mounts_of(service: ReadService, other: ReadService, item: Item, is_read_only: bool) -> ReadService:
    spec, origins = service.spec, dict(service.origins)
    offered = [(index, one) for index, one in enumerate(other.spec.mounts) if one.kind is not MountKind.TMPFS]
    if not offered:
        item.refuse(f"service {other.spec.name} declares no volumes", "its image's VOLUME paths under its `volumes`")
    item.ignore(f"only the volumes that {other.spec.name} declares are shared, not other VOLUME paths of its image")
    mounts, dependencies = list(spec.mounts), list(spec.depends_on)
    item.spend(steps=10 + len(offered) + (len(origins) + len(mounts) + len(dependencies)) // 8)
    targets = {one.target for one in mounts}
    for index, mount in offered:
        if mount.target not in targets:
            _spend(item, mount)
            targets.add(mount.target)
            origins[f"mounts[{len(mounts)}]"] = other.origin(f"mounts[{index}]")
            mounts.append(replace(mount, read_only=mount.read_only or is_read_only))
    if all(one.service != other.spec.name for one in dependencies):
        origins[f"depends_on[{len(dependencies)}]"] = item
        dependencies.append(DependencySpec(service=other.spec.name))
    return replace(service, spec=replace(spec, mounts=tuple(mounts), depends_on=tuple(dependencies)), origins=origins)
