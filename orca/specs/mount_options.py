"""Read and validate the options of mounts and volumes, for both file formats."""

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountKind, MountSpec, ServiceSpec, WasmModule
from orca.specs.error_collector import Fault, invalid, shown, too_many
from orca.specs.typed_cursor import Item, Section

VOLUME_KEYS: Final = ("name", "external", "driver", "driver_opts")
PROPAGATIONS: Final = ("rprivate", "private", "rshared", "shared", "rslave", "slave")
_NETWORK_FILE_SYSTEMS: Final = frozenset({"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"})
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{1,127}")
_DRIVER: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.:/-]{0,255}")
_FLAG: Final = re.compile(r"[a-z_]{1,32}(=[A-Za-z0-9%:]{1,32})?")
_FLAGS_MAX: Final = 32
_OPTIONS_CHARACTERS_MAX: Final = 16 * 1024


def read_volume_options(table: Section, key: str) -> MountOptions:
    """Read VOLUME_KEYS. An external volume without a name is called `key`."""
    name, external = table.read("name", Item.filled_text, ""), table.get("external")
    is_table = external is not None and external.is_table and external.node.is_loose
    if external is not None and is_table:  # the syntax of Compose file format 2
        name = Section(external, ("name",), allows_extensions=True).read("name", Item.filled_text, name)
    if external is not None and (is_table or external.boolean()):
        if table.has("driver_opts"):
            table.item.refuse("an external volume already has its driver options", "external or driver_opts")
        return MountOptions(engine_name=name or key, is_external=True)
    driver = table.read("driver", Item.text, "")
    options = table.read("driver_opts", Item.string_map, {})
    return MountOptions(engine_name=name, driver="" if driver == "local" else driver, driver_options=options)


def with_volume_options(mount: MountSpec, volume: MountOptions) -> MountSpec:
    """Add the options of its volume to `mount`. A network file system is the same on every node."""
    kind = "" if volume.driver else volume.driver_options.get("type", "")
    return replace(
        mount,
        options=replace(volume, no_copy=mount.options is not None and mount.options.no_copy).or_none(),
        shared=mount.shared or kind in _NETWORK_FILE_SYSTEMS,
        is_data=mount.is_data and kind != "tmpfs",
    )


def find_mount_option_faults(path: str, mount: MountSpec, spec: ServiceSpec) -> Iterator[Fault]:
    """Validate the options of `mount`, which is at `path` in `spec`."""
    options = mount.options
    if options is None:
        return
    of_volume = options.engine_name or options.is_external or options.driver or options.driver_options
    for kind, is_used in (
        (MountKind.VOLUME, of_volume or options.no_copy),
        (MountKind.BIND, options.selinux or options.propagation),
        (MountKind.TMPFS, options.tmpfs),
    ):
        if is_used and mount.kind is not kind:
            yield Fault(path, f"these options are for a mount of kind {kind.value}, not {mount.kind.value}")
    if of_volume and isinstance(spec.source, WasmModule):
        yield Fault(path, "a Wasm module cannot mount a Docker volume", "a volume without name, external or driver")
    if (options.engine_name or options.is_external) and not _NAME.fullmatch(options.engine_name):
        yield Fault(path, f"invalid volume name {shown(options.engine_name)}", "2 to 128 letters, digits, _, . and -")
    if options.driver and not _DRIVER.fullmatch(options.driver):
        yield invalid(path, "volume driver", options.driver, "the name of a Docker volume plugin", 256)
    if sum(len(key) + len(value) for key, value in options.driver_options.items()) > _OPTIONS_CHARACTERS_MAX:
        yield Fault(path, "the driver options are too long", f"at most {_OPTIONS_CHARACTERS_MAX} characters")
    if options.bound_path and not options.bound_path.startswith("/"):
        yield Fault(path, f"invalid device {shown(options.bound_path)}", "an absolute host path")
    yield from _flag_faults(path, mount, options)


def _flag_faults(path: str, mount: MountSpec, options: MountOptions) -> Iterator[Fault]:
    if options.selinux not in {"", "z", "Z"}:
        yield Fault(path, f"invalid SELinux label {shown(options.selinux)}", "z, Z")
    if options.selinux and ":" in mount.source + mount.target:
        yield Fault(path, "Docker cannot relabel a path that contains ':'", "a path without ':'")
    if options.propagation not in {"", *PROPAGATIONS}:
        yield Fault(path, f"invalid propagation {shown(options.propagation)}", ", ".join(PROPAGATIONS))
    if len(options.tmpfs) > _FLAGS_MAX:
        yield too_many(path, "tmpfs options", len(options.tmpfs), _FLAGS_MAX)
    elif not all(map(_FLAG.fullmatch, options.tmpfs)):
        yield Fault(
            path, f"invalid tmpfs options {shown(','.join(options.tmpfs))}", "such as exec, mode=1777, uid=1000"
        )
