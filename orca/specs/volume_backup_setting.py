"""Read and validate `backup`, which includes a service's volumes in scheduled backups."""

from collections.abc import Iterator

from orca.model.spec.service import ServiceSpec
from orca.model.spec.volume_backup import SavingSpec
from orca.model.volumes.storage import written_volumes
from orca.specs.error_collector import Fault
from orca.specs.typed_cursor import Item, Section


def read_backup(item: Item) -> SavingSpec | None:
    """Read `true`, `false` or `{ before = "COMMAND" }`."""
    if item.is_table:
        return SavingSpec(before=Section(item, ("before",)).read("before", Item.filled_text, ""))
    return SavingSpec() if item.boolean() else None


def find_backup_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Report `backup` on a service without a writable volume."""
    if spec.backup is not None and not written_volumes(spec):
        yield Fault("backup", "the service has no writable volume to back up", 'volumes = ["data:/data"]')
