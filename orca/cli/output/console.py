"""Terminal output: plain or colored lines, JSON, and a live area that is redrawn in place.

Results go to stdout; progress, notes and errors go to stderr, so a pipe receives only results. Color and redrawing need
a capable terminal: NO_COLOR, TERM=dumb and redirected output produce plain lines.
"""

import os
import shutil
import sys
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, TextIO

from orca.cli.output.text_layout import WIDTH_DEFAULT, Column, clean, cut, paint, table

if TYPE_CHECKING:
    from orca.cli.output.text_layout import Cell

LIVE_ROWS_MIN: Final = 4


class Console:
    """Output streams and settings of one command.

    `as_json` prints results as JSON. `is_quiet` suppresses notes and progress. `interrupt_note` is printed on Ctrl-C.
    """

    def __init__(
        self,
        *,
        out: TextIO | None = None,
        err: TextIO | None = None,
        environ: Mapping[str, str] | None = None,
        as_json: bool = False,
        is_quiet: bool = False,
    ) -> None:
        self.out = sys.stdout if out is None else out
        self.err = sys.stderr if err is None else err
        self.environ = os.environ if environ is None else environ
        self.as_json = as_json
        self.is_quiet = is_quiet
        self.interrupt_note = ""
        able = not self.environ.get("NO_COLOR") and self.environ.get("TERM", "") not in ("", "dumb")
        self.is_terminal = self.out.isatty()
        self.is_coloured = able and self.is_terminal and not as_json
        self.is_error_coloured = able and self.err.isatty()
        self.is_live = self.err.isatty() and self.environ.get("TERM", "") not in ("", "dumb") and not as_json
        self.width = self._width()
        self._live_lines = 0

    def _width(self) -> int:
        if self.is_terminal or self.environ.get("COLUMNS", "").isdecimal():
            return max(shutil.get_terminal_size((WIDTH_DEFAULT, 24)).columns, 40)
        return WIDTH_DEFAULT

    def line(self, text: str = "", style: str = "") -> None:
        """Print a result line."""
        self.out.write(paint(text, style, is_coloured=self.is_coloured) + "\n")

    def table(self, columns: Sequence[Column], rows: Sequence[Sequence[Cell | str]]) -> None:
        """Print a result table."""
        for text in table(columns, rows, width=self.width, is_coloured=self.is_coloured):
            self.out.write(text + "\n")

    def data(self, value: Any, *, is_streamed: bool = False) -> None:
        """Print `value` as JSON: indented on a terminal, on one line for pipes and streams."""
        import msgspec

        encoded = msgspec.json.encode(value)
        if self.is_terminal and not is_streamed:
            encoded = msgspec.json.format(encoded, indent=2)
        self.out.write(encoded.decode() + "\n")
        if is_streamed:
            self.out.flush()

    def result(self, value: Any, text: str) -> None:
        """Print the result of a change: `value` with `--json`, otherwise `text`."""
        if self.as_json:
            self.data(value)
        else:
            self.line(text, "green")

    def note(self, text: str, style: str = "") -> None:
        """Print a note to stderr, except with `--quiet` or `--json`."""
        if not self.is_quiet and not self.as_json:
            self.clear_live()
            self.err.write(paint(text, style, is_coloured=self.is_error_coloured) + "\n")
            self.err.flush()

    def problem(self, text: str, style: str = "") -> None:
        """Print a line to stderr unconditionally."""
        self.clear_live()
        self.err.write(paint(text, style, is_coloured=self.is_error_coloured) + "\n")

    def warning(self, text: str) -> None:
        """Print a warning about lost or changed data to stderr, even with `--quiet` or `--json`."""
        if self.as_json:
            import json

            self.problem(json.dumps({"warning": text}))
        else:
            self.problem(f"warning: {text}", "yellow")

    def live(self, lines: Sequence[str]) -> None:
        """Redraw the live area at the bottom of the terminal. Requires `is_live`."""
        size = shutil.get_terminal_size((WIDTH_DEFAULT, 24))
        rows = max(size.lines - 2, LIVE_ROWS_MIN)
        shown = list(lines[:rows])
        if len(lines) > rows:
            shown[-1] = f"… {len(lines) - rows + 1} more lines"
        text = self._erase() + "".join(cut_painted(one, size.columns - 1) + "\n" for one in shown)
        self._live_lines = len(shown)
        self.err.write(text)
        self.err.flush()

    def clear_live(self) -> None:
        """Erase the live area."""
        if self._live_lines:
            self.err.write(self._erase())
            self.err.flush()

    def keep_live(self) -> None:
        """Leave the live area on screen and continue below it."""
        self._live_lines = 0

    def _erase(self) -> str:
        lines, self._live_lines = self._live_lines, 0
        return f"\x1b[{lines}A\x1b[J" if lines else ""


def cut_painted(text: str, width: int) -> str:
    """Truncate text that may contain color codes. Truncated text loses its color."""
    if "\x1b" not in text:
        return cut(text, width)
    plain = unpainted(text)
    shortened = cut(plain, width)
    return text if shortened == plain else shortened


def unpainted(text: str) -> str:
    """Return `text` without color codes."""
    parts = text.split("\x1b[")
    return parts[0] + "".join(part.partition("m")[2] for part in parts[1:])


def error_lines(error: BaseException, *, prefix: str = "error") -> list[str]:
    """Format an OrcaError as lines: message, problems and hint."""
    message = getattr(error, "message", None) or str(error) or type(error).__name__
    lines = [f"{prefix}: {clean(message)}"]
    problems = getattr(error, "problems", ())
    lines += [f"  {clean(str(problem))}" for problem in problems if str(problem) != message]
    hint = getattr(error, "hint", "")
    return [*lines, f"hint: {clean(hint)}"] if hint else lines
