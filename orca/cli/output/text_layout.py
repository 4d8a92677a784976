"""Terminal text layout: widths, truncation, wrapping and tables. No I/O."""

from collections.abc import Sequence
from typing import Final, NamedTuple

ELLIPSIS: Final = "…"
GAP: Final = 2
WIDTH_DEFAULT: Final = 80
_SYMBOLS: Final = str.maketrans("", "", "…·°→↑↓≤≥─▁▂▃▄▅▆▇█▏░▸★✓✗")
"""One-column symbols that the CLI prints itself. Measuring them does not justify importing wcwidth."""

STYLES: Final = {
    "bold": "1",
    "dim": "2",
    "reverse": "7",
    "red": "31",
    "green": "32",
    "yellow": "33",
    "blue": "34",
    "magenta": "35",
    "cyan": "36",
}


class Cell(NamedTuple):
    """One line of text with a style."""

    text: str
    style: str = ""


class Column(NamedTuple):
    """Table column. `shrinks_to` is its minimum width when the table is too wide; 0 means it never shrinks."""

    title: str
    is_number: bool = False
    shrinks_to: int = 0


def clean(text: str) -> str:
    """Replace newlines and control characters, which could manipulate the terminal, with spaces."""
    if text.isprintable():
        return text
    return "".join(character if character.isprintable() else " " for character in text).strip()


def _is_narrow(text: str) -> bool:
    return text.isascii() or text.translate(_SYMBOLS).isascii()


def width_of(text: str) -> int:
    """Return the width of `text` in terminal columns."""
    if _is_narrow(text):
        return len(text)
    from wcwidth import width  # imported late to keep start-up fast

    return width(text, control_codes="ignore")


def cut(text: str, width: int) -> str:
    """Truncate `text` to `width` columns, ending with an ellipsis."""
    if width_of(text) <= width:
        return text
    return _prefix(text, width - 1).rstrip() + ELLIPSIS if width > 0 else ""


def _prefix(text: str, width: int) -> str:
    """Return the longest prefix of `text` that fits in `width` columns and splits no grapheme."""
    if _is_narrow(text):
        return text[:width]
    from wcwidth import iter_graphemes

    end = 0
    for grapheme in iter_graphemes(text):
        width -= width_of(grapheme)
        if width < 0:
            break
        end += len(grapheme)
    return text[:end]


def wrap(text: str, width: int, indent: str = "") -> list[str]:
    """Wrap `text` to `width` columns, including `indent`. Long words are broken."""
    lines, line = [], ""
    room = max(width - width_of(indent), 10)
    for word in text.split():
        while width_of(word) > room:
            if line:
                lines.append(line)
                line = ""
            head = _prefix(word, room) or word[0]
            lines.append(head)
            word = word[len(head) :]
        if line and width_of(line) + 1 + width_of(word) > room:
            lines.append(line)
            line = word
        elif word:
            line = f"{line} {word}" if line else word
    return [indent + one for one in ([*lines, line] if line or not lines else lines)]


def paint(text: str, style: str, *, is_coloured: bool) -> str:
    """Apply `style`, one or more space-separated keys of `STYLES`."""
    if not (is_coloured and style and text):
        return text
    codes = ";".join(STYLES[name] for name in style.split())
    return f"\x1b[{codes}m{text}\x1b[0m"


def table(
    columns: Sequence[Column], rows: Sequence[Sequence[Cell | str]], *, width: int, is_coloured: bool = False
) -> list[str]:
    """Lay out a table with a header row in at most `width` columns.

    Columns that are empty in every row are omitted. If the table is too wide, shrinkable columns are truncated, widest
    first.
    """
    cells = [[_cell(value) for value in row] for row in rows]
    kept = [index for index in range(len(columns)) if not cells or any(row[index].text for row in cells)]
    shown = [columns[index] for index in kept]
    cells = [[row[index] for index in kept] for row in cells]
    sizes = _sizes(shown, cells, width)
    head = [Cell(column.title, "bold") for column in shown]
    lines = []
    for row in (head, *cells):
        parts = []
        for column, cell, size in zip(shown, row, sizes, strict=True):
            text = cut(cell.text, size)
            fill = " " * (size - width_of(text))
            painted = paint(text, cell.style, is_coloured=is_coloured)
            parts.append(fill + painted if column.is_number else painted + fill)
        lines.append((" " * GAP).join(parts).rstrip())
    return lines


def fits(columns: Sequence[Column], rows: Sequence[Sequence[Cell | str]], width: int) -> bool:
    """Return whether the table fits in `width` columns after shrinking."""
    cells = [[_cell(value) for value in row] for row in rows]
    kept = [index for index in range(len(columns)) if any(row[index].text for row in cells)]
    sizes = _sizes([columns[index] for index in kept], [[row[index] for index in kept] for row in cells], width)
    return sum(sizes) + GAP * (len(sizes) - 1) <= width


def _cell(value: Cell | str) -> Cell:
    return Cell(clean(value)) if isinstance(value, str) else Cell(clean(value.text), value.style)


def _sizes(columns: Sequence[Column], rows: Sequence[Sequence[Cell]], width: int) -> list[int]:
    sizes = [
        max([width_of(column.title), *(width_of(row[index].text) for row in rows)])
        for index, column in enumerate(columns)
    ]
    over = sum(sizes) + GAP * (len(sizes) - 1) - width
    while over > 0:
        able = [index for index, column in enumerate(columns) if column.shrinks_to and sizes[index] > column.shrinks_to]
        if not able:
            break
        sizes[max(able, key=lambda index: sizes[index])] -= 1
        over -= 1
    return sizes
