"""Read and validate `standby`, which keeps a copy of a service's volumes on another node."""

from collections.abc import Iterator

from orca.model.spec.file_standby import StandbySpec
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import written_volumes
from orca.specs.error_collector import Fault
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import between, words


def read_file_standby(item: Item) -> StandbySpec | None:
    """Read `true`, `false` or `{ to, every, max_pause }`."""
    default = StandbySpec()
    if not item.is_table:
        return default if item.boolean() else None
    table = Section(item, ("to", "every", "max_pause"))
    return StandbySpec(
        to=table.read("to", Item.filled_text, None),
        every_s=table.read("every", Item.duration, default.every_s),
        max_pause_s=table.read("max_pause", Item.duration, default.max_pause_s),
    )


def find_file_standby_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate `standby`, and report a service that cannot have one."""
    if (standby := spec.standby) is None:
        return
    yield from between(1, 31 * 86_400, " s")("standby.every", standby.every_s)
    yield from between(0.001, 3600, " s")("standby.max_pause", standby.max_pause_s)
    if standby.to is not None:
        yield from words("standby.to", standby.to)
    if spec.runtime is RuntimeKind.WASM:
        yield Fault("standby", "a Wasm service cannot be paused for a consistent copy", "backup")
    elif spec.is_global or spec.is_job:
        yield Fault("standby", "a job or global service cannot have a file standby", "backup")
    elif not written_volumes(spec) or all(one.shared or not one.is_data for one in spec.mounts):
        yield Fault("standby", "the service has no volume of its own to copy", 'volumes = ["data:/data"]')
