"""Read and validate `history`, which keeps snapshots of a project's volumes, and `failover`, which includes it."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.postgres import Priority
from orca.model.spec.service import ServiceSpec
from orca.specs.error_collector import Fault
from orca.specs.postgres_setting import read_priority
from orca.specs.reader_types import note_origins
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import between

STANDBYS_MAX: Final = 4
_DAY_S: Final = 86_400
_KEYS: Final = ("standbys", "prefer", "hold_timeout", "snapshot_every", "rebuild_after", "verify_every", "disposable")
_NO_HISTORY: Final = HistorySpec(keep_s=0.0)


def read_file_failover(failover: Item | None, history: Item | None = None) -> FailoverSpec | None:
    """Read the settings at the top level of a file. A bad value is reported here once, and not for each service."""
    setting = read_service_failover(failover, None, history)
    if setting is None or not (faults := list(_range_faults(setting))):
        return setting
    origins: dict[str, Item] = {}
    for key, item in (("failover", failover), ("history", history)):
        if item is not None:
            note_origins(origins, key, item)
    for fault in faults:
        origins[fault.path].refuse(fault.message, fault.allowed)
    return FailoverSpec()


def read_service_failover(
    failover: Item | None, inherited: FailoverSpec | None, history: Item | None = None
) -> FailoverSpec | None:
    """Read the settings of a service on top of those that it has `inherited` from its file."""
    setting = inherited if failover is None else _with_failover(failover, inherited)
    return setting if history is None else _with_history(history, setting)


def _with_failover(item: Item, inherited: FailoverSpec | None) -> FailoverSpec | None:
    """Read `true`, `false` or a table of the `_KEYS`."""
    base, without = inherited or FailoverSpec(), None
    if not base.fails_over:
        base, without = FailoverSpec(history=base.history), inherited
    if not item.is_table:
        return base if item.boolean() else without
    table = Section(item, _KEYS)
    prefer = read_priority(table)
    return FailoverSpec(
        standbys=table.read("standbys", _read_standbys, base.standbys),
        prefer=prefer or base.prefer,
        is_strict=base.is_strict if prefer is None else prefer is Priority.DURABILITY,
        hold_timeout_s=table.read("hold_timeout", Item.duration, base.hold_timeout_s),
        snapshot_every_s=table.read("snapshot_every", Item.duration, base.snapshot_every_s),
        rebuild_after_s=table.read("rebuild_after", Item.duration, base.rebuild_after_s),
        verify_every_s=table.read("verify_every", Item.duration, base.verify_every_s),
        history=base.history,
        disposable=table.read("disposable", Item.strings_or_one, base.disposable),
    )


def _read_standbys(item: Item) -> int | None:
    if (count := item.integer()) is not None and not 1 <= count <= STANDBYS_MAX:
        item.refuse(f"{count} is out of range", f"1 to {STANDBYS_MAX}; for snapshots without standbys, use `history`")
        return None
    return count


def _with_history(item: Item, setting: FailoverSpec | None) -> FailoverSpec | None:
    """Read `true`, `false` or `{ keep, space }`."""
    setting = setting or FailoverSpec(standbys=0)
    history = setting.history if setting.history.keep_s else HistorySpec()
    if item.is_table:
        table = Section(item, ("keep", "space"))
        history = HistorySpec(
            keep_s=table.read("keep", Item.duration, history.keep_s),
            bytes_max=table.read("space", Item.size, history.bytes_max),
        )
    elif not item.boolean():
        return replace(setting, history=_NO_HISTORY) if setting.fails_over else None
    return replace(setting, history=history)


def find_failover_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate `failover` and `history`, and report a `standby` beside them."""
    if spec.failover is None:
        return
    yield from _range_faults(spec.failover)
    if spec.standby is not None:
        key, why = spec.failover.key, "keeps standbys of its own" if spec.fails_over else "keeps the volumes in a pool"
        yield Fault(
            "standby",
            f"`standby` cannot be combined with `{key}`, which {why}",
            f"the service without `standby`, or with `{key}` set to false",
        )


def _range_faults(failover: FailoverSpec) -> Iterator[Fault]:
    yield from between(0, STANDBYS_MAX)("failover.standbys", failover.standbys)
    yield from between(1, 3600, " s")("failover.hold_timeout", failover.hold_timeout_s)
    yield from between(1, 3600, " s")("failover.snapshot_every", failover.snapshot_every_s)
    yield from between(1, 31 * _DAY_S, " s")("failover.rebuild_after", failover.rebuild_after_s)
    yield from between(5, 366 * _DAY_S, " s")("failover.verify_every", failover.verify_every_s)
    for path in failover.disposable:
        if not path.startswith("/"):
            yield Fault("failover.disposable", f"{path!r} is not an absolute path", 'a path such as "/app/thumbnails"')
    if failover.history.keep_s or not failover.fails_over:
        yield from between(60, 31 * _DAY_S, " s")("history.keep", failover.history.keep_s)
    if (space := failover.history.bytes_max) and not 2**20 <= space <= 2**60:
        yield Fault("history.space", f"{space} bytes is out of range", 'at least "1Mi", such as "10Gi"')
