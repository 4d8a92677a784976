"""Read the values of container options that are more than one scalar."""

import re
from typing import Final

from orca.model.spec.container_options import BlockIo, Hook
from orca.model.units import Bytes
from orca.specs.field_short_syntax import read_argv, read_hosts
from orca.specs.typed_cursor import Item, Section

_BLKIO_TABLES: Final = ("weight_device", "device_read_bps", "device_write_bps", "device_read_iops", "device_write_iops")


def read_text(item: Item) -> str | None:
    """Read a string. In Compose an empty one, usually from an unset variable, means the default."""
    return (item.text() or None) if item.node.is_loose else item.filled_text()


def read_signal(item: Item) -> str | None:
    """Read the name or number of a signal. Docker ignores the case."""
    text = read_text(item)
    return text and text.upper()


def read_names(item: Item) -> tuple[str, ...]:
    """Read one or several names or numbers, skipping empty ones."""
    found = (str(one.node.value) if type(one.node.value) is int else one.text() for one in item.items_or_one())
    return tuple(text for text in found if text)


def read_settings(item: Item) -> dict[str, str]:
    """Read a table of strings and integers, or a list of `name=value`."""
    if item.is_list:
        return {name.strip(): value for name, _, value in (text.partition("=") for text in item.strings())}
    values = ((name, one, one.node.value) for name, one in item.entries())
    return {
        name: "" if value is None else str(value) if type(value) is int else one.text() or ""
        for name, one, value in values
    }


def read_size(item: Item) -> Bytes | None:
    """Read a size. In Compose, 0 means the default."""
    return None if item.node.is_loose and re.fullmatch(r"0+[A-Za-z]*", str(item.node.value)) else item.size()


def read_limit(item: Item) -> int | None:
    """Read a size, or -1 for no limit."""
    return -1 if item.node.value in (-1, "-1") else read_size(item)


def read_microseconds(item: Item) -> int | None:
    """Read a number of microseconds or a duration."""
    value = item.node.value
    if isinstance(value, str) and (found := re.fullmatch(r"([0-9]{1,15})us", value)):
        return int(found[1])
    if isinstance(value, str) and value.endswith(("s", "m", "h")):
        seconds = item.duration()
        return None if seconds is None else round(seconds * 1e6)
    return item.integer()


def read_extra_hosts(item: Item) -> tuple[str, ...] | None:
    """Read /etc/hosts entries. In a table, a name may have several addresses."""
    if item.is_table:
        return tuple(f"{name}:{address}" for name, one in item.entries() for address in one.strings_or_one())
    return read_hosts(item)


def read_device_mappings(item: Item) -> tuple[str, ...]:
    """Read devices as `source[:target[:permissions]]`, from strings or tables."""
    found = []
    for one in item.items():
        if one.is_table:
            table = Section(one, ("source", "target", "permissions"), allows_extensions=one.node.is_loose)
            source = table.read("source", Item.text, "")
            target, permissions = table.read("target", read_text, source), table.read("permissions", read_text, "rwm")
            found.append(f"{source}:{target}:{permissions}" if source.startswith("/") else source)
        elif (text := one.text()) is not None:
            found.append(text)
    return tuple(found)


def read_block_io(item: Item) -> BlockIo:
    """Read `blkio_config`."""
    table = Section(item, ("weight", *_BLKIO_TABLES), allows_extensions=item.node.is_loose)
    tables: dict[str, dict[str, int]] = {key: {} for key in _BLKIO_TABLES}
    for key, by_path in tables.items():
        amount = "weight" if key == "weight_device" else "rate"
        for one in table.read(key, Item.items, ()):
            entry = Section(one, ("path", amount))
            parse = Item.size if key.endswith("bps") else Item.integer
            by_path[entry.read("path", Item.text, "")] = entry.read(amount, parse, -1)
    return BlockIo(weight=table.read("weight", Item.integer, 0), **tables)


def read_hooks(item: Item) -> tuple[Hook, ...]:
    """Read `post_start` or `pre_stop`."""
    keys = ("command", "user", "privileged", "working_dir", "environment")
    return tuple(
        Hook(
            command=table.read("command", read_argv, ()),
            user=table.read("user", read_text, ""),
            privileged=table.read("privileged", Item.boolean, False),
            working_dir=table.read("working_dir", read_text, ""),
            environment=table.read("environment", read_settings, {}),
        )
        for table in (Section(one, keys, allows_extensions=one.node.is_loose) for one in item.items())
    )
