"""Read the `x-orca` block at the top level of a Compose file, which may also define YAML anchors."""

from collections.abc import Iterable

from msgspec.structs import replace

from orca.model.failover.settings import FailoverSpec
from orca.model.updates.setting import UpdateSetting
from orca.specs.compose.x_orca import TOP_LEVEL_KEYS, as_untyped, top_level_advice
from orca.specs.error_collector import Findings
from orca.specs.extension_names import EXTENSION
from orca.specs.failover_setting import read_file_failover
from orca.specs.parse_tree import Node, as_table
from orca.specs.typed_cursor import Item
from orca.specs.update_setting import read_file_updates


def without_foreign_block(document: Node) -> Node:
    """Drop a block that is no table and only defines an anchor. It would replace the setting of an earlier file."""
    table = as_table(document)
    if EXTENSION not in table or isinstance(table[EXTENSION].value, dict | None):
        return document
    return replace(document, value={key: node for key, node in table.items() if key != EXTENSION})


def top_level_items(document: Node, findings: Findings) -> dict[str, Item]:
    """Return the top-level settings that `document` has, by key."""
    block = as_table(document).get(EXTENSION)
    table = {} if block is None else as_table(block)
    given = (key for key in TOP_LEVEL_KEYS if key in table and table[key].value is not None)
    return {key: Item(table[key], f"{EXTENSION}.{key}", findings) for key in given}


def read_top_level_failover(document: Node, findings: Findings) -> FailoverSpec | None:
    """Return the `failover` and `history` that the services of the merged `document` inherit."""
    items = {key: as_untyped(item) for key, item in top_level_items(document, findings).items()}
    return read_file_failover(items.get("failover"), items.get("history"))


def read_top_level_updates(document: Node, findings: Findings) -> UpdateSetting | None:
    """Return the `updates` that the services of the merged `document` inherit."""
    item = top_level_items(document, findings).get("updates")
    return None if item is None else read_file_updates(as_untyped(item))


def check_included_settings(included: Iterable[tuple[str, Item]], document: Node, findings: Findings) -> None:
    """Report the settings of `included` files. The main `document` decides, because they affect the whole project."""
    decided = top_level_items(document, findings)
    for key, item in included:
        if key in decided or as_untyped(item).is_false:
            item.ignore(f"the main Compose file sets `{key}` for the whole project")
        else:
            item.refuse(f"an included file cannot turn on `{key}` for the whole project; {top_level_advice(key)}")
