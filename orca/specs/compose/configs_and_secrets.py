"""Read the `configs` and `secrets` of a Compose service."""

import posixpath

import msgspec

from orca.model.spec.service import FileSpec
from orca.specs.compose.top_level_declarations import Declared
from orca.specs.error_collector import shown
from orca.specs.field_short_syntax import read_mode
from orca.specs.parse_tree import text_at
from orca.specs.reader_types import Context
from orca.specs.typed_cursor import Item, Section


def read_files(
    section: Section, origins: dict[str, Item], declared: Declared, context: Context
) -> tuple[FileSpec, ...]:
    """Read `configs`, mounted at `/<name>`, and `secrets`, mounted at `/run/secrets/<name>`."""
    found: list[FileSpec] = []
    for key, definitions, root in (("configs", declared.configs, "/"), ("secrets", declared.secrets, "/run/secrets/")):
        for item in [] if (given := section.get(key)) is None else given.items():
            mode, name, target, uid, gid = 0o444, None, None, 0, 0
            if item.is_table:
                table = Section(item, ("source", "target", "mode", "uid", "gid"), allows_extensions=True)
                uid, gid = (table.read(one, _read_id, 0) for one in ("uid", "gid"))
                name = table.read("source", Item.filled_text, None)
                target = table.read("target", Item.filled_text, None)
                mode = table.read("mode", read_mode, 0o444)
            else:
                name = item.filled_text()
            if name is None or name not in definitions:
                allowed = "one of " + ", ".join(definitions) if definitions else f"a name under `{key}:`"
                item.refuse(f"{key[:-1]} {shown(name or '')} is not declared at the top level", allowed)
                continue
            path = posixpath.normpath(posixpath.join(root, target or name))
            file = (
                _secret_file(path, name, definitions[name], context)
                if key == "secrets"
                else _config_file(path, definitions[name], context)
            )
            if file is not None:
                origins[f"files[{len(found)}]"] = item
                found.append(msgspec.structs.replace(file, mode=mode, uid=uid, gid=gid))
    return tuple(found)


def _read_id(item: Item) -> int | None:
    """Read a user or group ID. Compose accepts any text, such as a name or an unset variable."""
    value = item.node.value
    if isinstance(value, str) and not value.strip().removeprefix("-").isdecimal():
        item.ignore(f"{shown(value)} is not a numeric ID, so root's is used")
        return None
    return item.integer()


def _config_file(path: str, definition: Item, context: Context) -> FileSpec | None:
    content = _content(definition, context)
    return None if content is None else FileSpec(target=path, content=context.files.keep(content))


def _secret_file(path: str, name: str, definition: Item, context: Context) -> FileSpec | None:
    """Mount an existing (`external`) secret, or one whose value the Compose file provides."""
    if (external := _external(definition)) is not None:
        table = Section(definition, ("external", "name"), allows_extensions=True)
        if external.is_table:  # the syntax of Compose file format 3.4 and older
            table = Section(external, ("name",), allows_extensions=True)
        return FileSpec(target=path, secret=table.read("name", Item.filled_text, name))
    if name in context.files.sources.secrets and _is_absent(definition, context):
        context.files.sources.borrowed[f"secret {name}"] = None
        return FileSpec(target=path, secret=name)
    content = _content(definition, context, is_secret=True)
    if content is None:
        return None
    if file := text_at(definition.node, "file"):
        context.files.sources.note_secret(context.files.key_of(file), name, content)
    context.files.secrets[name] = content
    return FileSpec(target=path, secret=name)


def _is_absent(definition: Item, context: Context) -> bool:
    """Return whether the file or the variable that has the value of a secret is not here."""
    if path := text_at(definition.node, "file"):
        return context.files.load(definition, path, is_required=False, is_inline=False, is_remembered=False) is None
    variable = text_at(definition.node, "environment")
    return bool(variable) and variable not in context.environment


def _external(definition: Item) -> Item | None:
    """Return the `external` of a config or secret, unless it is absent or false."""
    item = dict(definition.entries()).get("external") if definition.is_table else None
    return item if item is not None and item.node.value is not None and (item.is_table or item.boolean()) else None


def _content(definition: Item, context: Context, *, is_secret: bool = False) -> bytes | None:
    """Return the content of a top-level config or secret, or None after recording a problem."""
    refused = dict.fromkeys(("external", "driver", "template_driver"), "provide it with file, content or environment")
    ignored = dict.fromkeys(("name", "labels"), "ignored: the content is stored by its hash")
    known = ("file", "content", "environment", *(() if _external(definition) else ("external",)))
    table = Section(definition, known, refused=refused, ignored=ignored, allows_extensions=True)
    source = table.exclusive("file", "content", "environment")
    text = None if source is None else source.text()
    if source is None or text is None:
        if source is None:
            definition.refuse("the content is missing", "file: ./path, content: text or environment: NAME")
        return None
    if source is table.get("file"):
        return context.files.load(source, text, is_inline=False, is_remembered=not is_secret)
    if source is table.get("content"):
        return text.encode()
    if text not in context.environment:
        source.refuse(f"variable {shown(text)} is not set", "a variable from the environment or .env")
        return None
    source.spend(steps=len(context.environment[text]) // 64)
    return context.environment[text].encode()
