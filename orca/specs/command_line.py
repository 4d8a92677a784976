"""Split a command string into arguments as Compose does, which is not quite as a shell does. No I/O."""

import re
from typing import Final

from orca.specs.error_collector import shown
from orca.specs.typed_cursor import Item

_TOKEN: Final = re.compile(
    r"""(?P<space>[ \t\r\n]+)
    | (?P<end>[;&|<>])
    | '(?P<literal>[^']*)'
    | "(?P<quoted>(?:\\.|[^"\\])*)"
    | (?P<plain>`(?:\\.|[^`\\])*` | \$\((?:\\.|[^)\\])*\) | \\. | [^'"`\\])""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE: Final = re.compile(r"\\(.)", re.DOTALL)
_CONTROLS: Final = {"n": "\n", "t": "\t"}


def read_command_line(item: Item, text: str) -> tuple[str, ...] | None:
    """Return the arguments in `text`, up to the first unquoted shell operator.

    A backslash escapes any character, also in double quotes; before n or t it gives a line feed or a tab. Substitutions
    are not run, but stay in one argument.
    """
    words: list[list[str]] = [[]]
    position = 0
    item.spend(steps=len(text) // 2)
    while position < len(text):
        token = _TOKEN.match(text, position)
        if token is None or (token[0] == "$" and text.startswith("(", token.end())):
            item.refuse("cannot parse the command: unfinished quote or escape", 'balanced quotes, or a list: ["sh"]')
            return None
        if token["end"]:
            if token[0] == ">" and re.fullmatch("[0-9]+", "".join(words[-1])):  # the descriptor in 2>&1
                words.pop()
            item.ignore(f"as in Compose, the command ends before {shown(token[0])}; for shell syntax, use sh -c '...'")
            break
        if token["space"]:
            words.append([])
        elif token["literal"] is not None:
            words[-1].append(token["literal"])
        else:
            words[-1].append(_ESCAPE.sub(lambda one: _CONTROLS.get(one[1], one[1]), token["plain"] or token["quoted"]))
        position = token.end()
    return tuple("".join(parts) for parts in words if parts)
