"""The `x-orca` block at the top level of a Compose file. It sets `failover`, and may also define YAML anchors."""

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from orca.model.failover import FailoverSpec
from orca.specs.compose.x_orca import as_untyped
from orca.specs.error_collector import Findings, shown
from orca.specs.extension_names import EXTENSION, is_misspelt_extension, is_own_extension, placement_advice
from orca.specs.failover_setting import read_file_failover
from orca.specs.parse_tree import Node, as_table
from orca.specs.typed_cursor import Item

FAILOVER: Final = "failover"
_ADVICE: Final = f"write `{EXTENSION}: {{ {FAILOVER}: true }}` at the top level of the main Compose file"


def checked_top_level(document: Item) -> Node:
    """Report the blocks of one file that have no effect, and return the document in the form to merge."""
    table = dict(as_table(document.node))
    for key, item in document.entries():
        if key == EXTENSION:
            _check_block(item)
            if not item.is_table and item.node.value is not None:
                del table[key]  # It would replace the setting of an earlier file.
        elif (is_own_extension(key) or is_misspelt_extension(key)) and not _has_anchor(item.node):
            is_failover = FAILOVER in key or FAILOVER in as_table(item.node)
            advice = _ADVICE if is_failover else placement_advice(key)
            item.ignore(f"{shown(key)} has no effect at the top level; {advice}")
    return replace(document.node, value=table)


def _check_block(block: Item) -> None:
    if not block.is_table:
        if block.node.value is not None and not block.node.has_anchor:
            block.refuse(f"{shown(EXTENSION)} at the top level must be a table", f"{{ {FAILOVER}: true }}")
        return
    others = [(key, item) for key, item in block.entries() if key != FAILOVER]
    defines_anchors = block.node.has_anchor or any(_has_anchor(item.node) for _, item in others)
    for key, item in others:
        if not _has_anchor(item.node) and (guess := item.suggestion(key, (FAILOVER,))) and key.lower().startswith("fa"):
            item.refuse(f"unknown key {shown(key)}{guess}", FAILOVER)
        elif not defines_anchors:
            item.refuse(f"{shown(key)} has no effect at the top level; {placement_advice(EXTENSION)}", FAILOVER)


def _has_anchor(node: Node) -> bool:
    return node.has_anchor or any(map(_has_anchor, as_table(node).values()))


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
            item.refuse(f"an included file cannot turn on `{FAILOVER}` for the whole project; {_ADVICE}")
