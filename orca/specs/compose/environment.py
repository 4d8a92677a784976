"""Read the `environment` and `env_file` of a Compose service."""

import posixpath
from collections import ChainMap
from collections.abc import Mapping, MutableMapping
from typing import cast

from orca.model.sources.variables import DEFAULT_FILE
from orca.specs.compose.name_value_lists import read_pairs
from orca.specs.env_file import EnvTextError, decode_env, evaluate
from orca.specs.error_collector import shown
from orca.specs.reader_types import Context, note_origins
from orca.specs.text_decoding import SPEC_BYTES_MAX
from orca.specs.typed_cursor import Item, Section


def read_environment(section: Section, context: Context, origins: dict[str, Item]) -> dict[str, str]:
    """Merge the `env_file` entries in order, then `environment` on top. The files may refer to `environment`."""
    environment = section.get("environment")
    own = {} if environment is None else read_pairs(environment, context.environment)
    variables = ChainMap(cast("MutableMapping[str, str]", context.environment), own)
    found: dict[str, str] = {}
    for item in section.read("env_file", Item.items_or_one, []):
        is_required, is_raw = True, False
        if item.is_table:
            table = Section(item, ("path", "required", "format"), allows_extensions=True)
            path = table.read("path", Item.filled_text, None)
            is_required = table.read("required", Item.boolean, True)
            is_raw = table.read("format", lambda one: one.choice({"raw": True}), False)
            if not table.has("path"):
                item.refuse("the entry has no path", "path: ./web.env")
        else:
            path = item.filled_text()
        if path is not None:
            context.files.sources.of_services.add(context.files.key_of(path))
            values = read_env_file(item, path, context, variables, found, is_required=is_required, is_raw=is_raw)
            origins |= {f"env.{name}": item for name in values}
            found |= values
    if environment is not None:
        for name in _names(environment):  # a bare name that is not set also hides the value from a file
            origins.pop(f"env.{name}", None)
            if name not in own:
                found.pop(name, None)
        note_origins(origins, "env", environment)
    return found | own


def read_env_file(
    item: Item,
    path: str,
    context: Context,
    variables: Mapping[str, str],
    earlier: Mapping[str, str],
    *,
    is_required: bool = True,
    is_raw: bool = False,
) -> dict[str, str]:
    """Read the env file that `item` names. For `variables` and `earlier`, see `parse_env`."""
    sources, key = context.files.sources, context.files.key_of(path)
    if is_required and key != DEFAULT_FILE:  # every developer has a `.env`
        sources.required.add(key)
    is_required = is_required and key not in sources.stored.files
    content = context.files.load(item, path, is_required=is_required, is_inline=False, is_remembered=False)
    if content is not None and len(content) > SPEC_BYTES_MAX:
        item.refuse(f"file {shown(path)} is too large", "at most 1 MiB")
        return {}
    budget = item.findings.budget
    unset: list[tuple[int, str]] = []
    try:
        text = None if content is None else decode_env(content, path)
        lines = sources.read(key, text, budget, is_raw=is_raw)
        values = evaluate(lines, variables, earlier, budget, unset)
    except EnvTextError as problem:
        if budget.exceeded:
            file = posixpath.normpath(posixpath.join(posixpath.dirname(item.findings.file), path))
            raise item.findings.over_budget(problem.line, file) from problem
        item.refuse(f"cannot parse line {problem.line} of {shown(path)}: {problem}", "NAME=value")
        return {}
    for line, name in unset:
        item.ignore(f"variable {shown(name)} on line {line} of {shown(path)} is not set; using an empty string")
    item.spend(characters=sum(len(variables.get(name, "")) for name, value in values.items() if value is None))
    filled = ((name, variables.get(name) if value is None else value) for name, value in values.items())
    found = {name: value for name, value in filled if value is not None}
    context.files.variables.update(found.items())
    return found


def _names(item: Item) -> list[str]:
    if item.is_table:
        return [name for name, _ in item.entries()]
    return [text.partition("=")[0] for text in item.strings()]
