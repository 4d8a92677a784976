"""Read `failover` from the `x-orca` block at the top level of a Compose file, which may also define YAML anchors."""

from collections.abc import Iterable

from msgspec.structs import replace

from orca.model.failover import FailoverSpec
from orca.specs.compose.x_orca import FAILOVER, FAILOVER_ADVICE, as_untyped
from orca.specs.error_collector import Findings
from orca.specs.extension_names import EXTENSION
from orca.specs.failover_setting import read_file_failover
from orca.specs.parse_tree import Node, as_table
from orca.specs.typed_cursor import Item


def without_foreign_block(document: Node) -> Node:
    """Drop a block that is no table and only defines an anchor. It would replace the setting of an earlier file."""
    table = as_table(document)
    if EXTENSION not in table or isinstance(table[EXTENSION].value, dict | None):
        return document
    return replace(document, value={key: node for key, node in table.items() if key != EXTENSION})


def failover_item(document: Node, findings: Findings) -> Item | None:
    """Return the top-level `failover` of `document`, if it has one."""
    block = as_table(document).get(EXTENSION)
    node = None if block is None else as_table(block).get(FAILOVER)
    return None if node is None or node.value is None else Item(node, f"{EXTENSION}.{FAILOVER}", findings)


def read_top_level_failover(document: Node, findings: Findings) -> FailoverSpec | None:
    """Return the `failover` that the services of the merged `document` inherit."""
    item = failover_item(document, findings)
    return None if item is None else read_file_failover(as_untyped(item))


def check_included_failover(included: Iterable[Item], document: Node, findings: Findings) -> None:
    """Report the `failover` of `included` files. The main `document` decides, because it affects the whole project."""
    is_decided = failover_item(document, findings) is not None
    for item in included:
        if is_decided or as_untyped(item).is_false:
            item.ignore(f"the main Compose file sets `{FAILOVER}` for the whole project")
        else:
            item.refuse(f"an included file cannot turn on `{FAILOVER}` for the whole project; {FAILOVER_ADVICE}")
