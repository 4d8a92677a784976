"""Write TOML in the style of service files, with inline tables where they fit. No I/O."""

import json
import re
from collections.abc import Mapping
from typing import Final

type Value = "str | int | float | bool | list[Value] | Table"
type Table = "dict[str, Value]"
LINE_CHARACTERS_MAX: Final = 100


def array_table(name: str, table: Mapping[str, Value]) -> str:
    """Return `table` as one `[[name]]`. Values too long for a line become sections or multi-line arrays."""
    return "\n".join([f"[[{name}]]", *_lines(name, table)]) + "\n"


def _lines(path: str, table: Mapping[str, Value]) -> list[str]:
    lines: list[str] = []
    sections: list[str] = []
    keeps_order = all(isinstance(one, dict) for one in table.values())  # that of files and networks is part of a spec
    for key, value in table.items():
        line = f"{_key(key)} = {_inline(value)}"
        if isinstance(value, dict) and (len(line) > LINE_CHARACTERS_MAX or (keeps_order and sections)):
            sections += ["", f"[{path}.{_key(key)}]", *_lines(f"{path}.{_key(key)}", value)]
        elif len(line) > LINE_CHARACTERS_MAX and isinstance(value, list):
            lines += [f"{_key(key)} = [", *(f"  {_inline(one)}," for one in value), "]"]
        else:
            lines.append(line)
    return lines + sections


def _key(key: str) -> str:
    return key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _inline(key)


def _inline(value: Value) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{_key(key)} = {_inline(one)}" for key, one in value.items()) + " }" if value else "{}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_inline, value)) + "]"
    # JSON's scalars are valid TOML, except for DEL. Escaping all unprintable characters also protects terminals.
    text = json.dumps(value, ensure_ascii=False)
    return "".join(one if one.isprintable() else f"\\U{ord(one):08X}" for one in text)
