"""Read and validate `failover`, which lets another node take over the volumes of a project."""

from collections.abc import Iterator
from typing import Final

from orca.model.failover import FailoverSpec
from orca.model.postgres import Priority
from orca.model.spec import ServiceSpec
from orca.specs.error_collector import Fault
from orca.specs.reader_types import note_origins
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import between

STANDBYS_MAX: Final = 4
_DAY_S: Final = 86_400


def read_file_failover(item: Item) -> FailoverSpec | None:
    """Read the setting at the top level of a file. A bad value is reported here once, and not for each service."""
    failover = _read(item, FailoverSpec())
    if failover is None or not (faults := list(_range_faults(failover))):
        return failover
    origins: dict[str, Item] = {}
    note_origins(origins, "failover", item)
    for fault in faults:
        origins[fault.path].refuse(fault.message, fault.allowed)
    return FailoverSpec()


def read_service_failover(item: Item | None, inherited: FailoverSpec | None) -> FailoverSpec | None:
    """Read the setting of a service. Without one, or with `true`, it has the `inherited` settings of its file."""
    return inherited if item is None else _read(item, inherited or FailoverSpec())


def _read(item: Item, base: FailoverSpec) -> FailoverSpec | None:
    """Read `true`, `false` or `{ standbys, prefer, hold_timeout, rebuild_after, verify_every }` on top of `base`."""
    if not item.is_table:
        return base if item.boolean() else None
    table = Section(item, ("standbys", "prefer", "hold_timeout", "rebuild_after", "verify_every"))
    return FailoverSpec(
        standbys=table.read("standbys", Item.integer, base.standbys),
        prefer=table.read("prefer", lambda one: one.choice({each.value: each for each in Priority}), base.prefer),
        hold_timeout_s=table.read("hold_timeout", Item.duration, base.hold_timeout_s),
        rebuild_after_s=table.read("rebuild_after", Item.duration, base.rebuild_after_s),
        verify_every_s=table.read("verify_every", Item.duration, base.verify_every_s),
    )


def find_failover_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate `failover`, and report a `standby` beside it."""
    if spec.failover is None:
        return
    yield from _range_faults(spec.failover)
    if spec.standby is not None:
        yield Fault(
            "standby",
            "`standby` cannot be combined with `failover`, which keeps standbys of its own",
            "the service without `standby`, or with `failover` set to false",
        )


def _range_faults(failover: FailoverSpec) -> Iterator[Fault]:
    yield from between(1, STANDBYS_MAX)("failover.standbys", failover.standbys)
    yield from between(1, 3600, " s")("failover.hold_timeout", failover.hold_timeout_s)
    yield from between(1, 31 * _DAY_S, " s")("failover.rebuild_after", failover.rebuild_after_s)
    yield from between(5, 366 * _DAY_S, " s")("failover.verify_every", failover.verify_every_s)
