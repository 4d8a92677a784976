"""The `backup` key of a service: its volumes are saved with the cluster."""

from collections.abc import Iterator

from orca.model.saving import SavingSpec
from orca.model.spec import ServiceSpec
from orca.model.storage import written_volumes
from orca.specs.findings import Fault
from orca.specs.section import Item, Section


def read_saving(item: Item) -> SavingSpec | None:
    """`true`, or `{ before = "COMMAND" }`; `false` is as if it were not there."""
    if item.is_table:
        return SavingSpec(before=Section(item, ("before",)).read("before", Item.filled_text, ""))
    return SavingSpec() if item.boolean() else None


def find_saving_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """That there is nothing to save."""
    if spec.backup is not None and not written_volumes(spec):
        yield Fault(
            "backup", "the service writes to no volume, so there is nothing to save", 'volumes = ["data:/data"]'
        )
