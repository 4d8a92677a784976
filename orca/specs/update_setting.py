"""Read and validate `updates`, which makes Orca follow the tags of images."""

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from orca.model.previews import BUDGET_BYTES_MIN
from orca.model.spec.service import ServiceSpec
from orca.model.updates.setting import (
    DOWNTIME_S_MAX,
    DOWNTIME_S_MIN,
    EXEMPT_MAX,
    EXEMPT_PATTERN,
    PAGE_PATTERN,
    PAGES_MAX,
    UpdateMode,
    UpdateSetting,
)
from orca.specs.cron_schedule import find_cron_faults
from orca.specs.error_collector import Fault, invalid, too_many
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import between

WAIT_DAYS_MAX: Final = 90
_MODES: Final = {mode.value: mode for mode in UpdateMode}


def read_file_updates(item: Item | None) -> UpdateSetting | None:
    """Read the setting at the top level of a file. A bad value is reported here once, and not for each service."""
    setting = read_updates(item, None)
    if item is None or setting is None:
        return None

    faults = list(_setting_faults(setting))
    for fault in faults:
        entry = dict(item.entries())[fault.path.removeprefix("updates.")]
        entry.refuse(fault.message, fault.allowed)
    return None if faults else setting


def read_updates(item: Item | None, inherited: UpdateSetting | None) -> UpdateSetting | None:
    """Read `auto`, `notify`, `false` or a table, on top of the setting that a service has `inherited` from its file."""
    if item is None:
        return inherited
    if item.is_false:
        return None
    base = inherited or UpdateSetting()
    if not item.is_table:
        return replace(base, mode=item.choice(_MODES) or base.mode)

    table = Section(item, ("mode", "at", "wait", "check", "downtime", "exempt", "budget", "allow"))
    if (mode := table.get("mode")) is not None and mode.is_false:  # an override file has turned it off
        return None
    return UpdateSetting(
        mode=table.read("mode", lambda given: given.choice(_MODES), base.mode),
        at=table.read("at", Item.text, base.at),
        wait_s=table.read("wait", Item.duration, base.wait_s),
        check=table.read("check", Item.strings_or_one, base.check),
        downtime_s=table.read("downtime", Item.duration, base.downtime_s),
        exempt=table.read("exempt", Item.strings_or_one, base.exempt),
        budget_bytes=table.read("budget", Item.size, base.budget_bytes),
        allows_outgoing=table.read("allow", _allows_outgoing, base.allows_outgoing),
    )


def _allows_outgoing(item: Item) -> bool:
    """Read a list like that of `--allow`, of which a rehearsal has only one value."""
    allowances = [entry.choice({"outgoing": True}) for entry in item.items_or_one()]
    return any(allowances)


def find_update_faults(spec: ServiceSpec) -> Iterator[Fault]:
    """Validate `updates`."""
    if spec.updates is not None:
        yield from _setting_faults(spec.updates)


def _setting_faults(setting: UpdateSetting) -> Iterator[Fault]:
    if setting.at:
        yield from find_cron_faults("updates.at", setting.at)
    yield from between(0, WAIT_DAYS_MAX, " days")("updates.wait", setting.wait_s / 86_400)
    yield from between(DOWNTIME_S_MIN, DOWNTIME_S_MAX, " s")("updates.downtime", setting.downtime_s)

    if len(setting.check) > PAGES_MAX:
        yield Fault("updates.check", f"{len(setting.check)} pages are too many", f"at most {PAGES_MAX}")
    for page in setting.check[:PAGES_MAX]:
        if not re.match(PAGE_PATTERN, page):
            yield invalid("updates.check", "page", page, "a percent-encoded path, such as /login", 1001)

    if setting.budget_bytes is not None and not BUDGET_BYTES_MIN <= setting.budget_bytes <= 2**60:
        yield Fault("updates.budget", "the budget is out of range", "at least 16Mi, with a unit as in 5Gi")
    if len(setting.exempt) > EXEMPT_MAX:
        yield too_many("updates.exempt", "names", len(setting.exempt), EXEMPT_MAX)
    for name in setting.exempt[:EXEMPT_MAX]:
        if not re.match(EXEMPT_PATTERN, name):
            yield invalid("updates.exempt", "name", name, "a table or a file, in 1 to 200 printable characters", 200)
