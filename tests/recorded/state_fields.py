"""Print the stored form of the commands and the state: `PYTHONPATH=CHECKOUT python -P tests/recorded/state_fields.py`.

Each line has a field with its default, or a value of an enum. Defaults matter because they are omitted from the stored
bytes, so a changed default changes what those mean. No line names a class or a module, so code is free to move.
"""

import sys

import msgspec
from msgspec import inspect

from consensus.state.cluster import ClusterState
from consensus.state.commands import Command
from orca.model.spec.service import ServiceSpec


def stored_fields():
    """Return the lines for the present code."""
    lines = set()
    for root, kind in (("command", Command), ("state", ClusterState), ("spec", ServiceSpec)):
        lines.update(describe(root, inspect.type_info(kind)))
    return lines


def describe(path, node):
    """Yield the lines of the type `node`, which is stored at `path`."""
    if isinstance(node, inspect.StructType):
        # A spec occurs in many places. It is described once, as a root.
        if node.cls is not ServiceSpec or path == "spec":
            yield from describe_struct(path, node)
    elif isinstance(node, inspect.EnumType):
        for member in node.cls:
            yield f"{path} may be {member.value}"
    else:
        children = [*getattr(node, "types", ()), *getattr(node, "item_types", ())]
        children += [getattr(node, name) for name in ("type", "item_type", "value_type") if hasattr(node, name)]
        for child in children:
            yield from describe(path, child)


def describe_struct(path, struct):
    if struct.tag is not None:
        path = f"{path}[{struct.tag}]"
    for position, field in enumerate(struct.fields):
        field_path = f"{path}.{position if struct.array_like else field.encode_name}"
        if field.required:
            yield field_path
        else:
            yield f"{field_path} = {default_of(field)}"
        yield from describe(field_path, field.type)


def default_of(field):
    """Return the default of an optional field as JSON, or `unset`."""
    if field.default_factory is not msgspec.NODEFAULT:
        return msgspec.json.encode(field.default_factory()).decode()
    if field.default is msgspec.NODEFAULT:
        return "unset"
    return msgspec.json.encode(field.default).decode()


if __name__ == "__main__":
    sys.stdout.write("\n".join(sorted(stored_fields())) + "\n")
