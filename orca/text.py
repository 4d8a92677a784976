"""Turn the bytes of a user's file or input into text: UTF-8, with or without a byte order mark, in any locale."""

import io
import sys

from orca.errors import InvalidRequestError, Problem


def decode_text(content: bytes, name: str, *, keeps_line_ends: bool = False, is_lenient: bool = False) -> str:
    """Return the text, in which every line ends with a line feed. Raises InvalidRequestError, which names `name`.

    `keeps_line_ends` is for values in which a carriage return matters, such as passwords. `is_lenient` replaces invalid
    bytes. It is for the files of other programs, which may accept such bytes, for example in a comment.
    """
    errors = "replace" if is_lenient else "strict"
    newline = "" if keeps_line_ends else None
    try:
        return io.TextIOWrapper(io.BytesIO(content), "utf-8-sig", errors, newline).read()
    except UnicodeDecodeError as error:
        line = len(error.object[: error.start + 1].splitlines())
        problem = Problem(message="the text is not valid UTF-8", file=name, line=line, allowed="UTF-8 text")
        message = f"{name}:{line}: {problem.message}"
        raise InvalidRequestError(message, problems=(problem,), hint="save it as UTF-8") from error


def read_text_file(path: str) -> str:
    """Return the text of a file. Blocks. Raises InvalidRequestError."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - modules without I/O import this one, and must not reach pathlib
            content = file.read()
    except OSError as error:
        raise InvalidRequestError(f"cannot read {path}: {error.strerror or error}") from error
    return decode_text(content, path)


def read_standard_input(*, keeps_line_ends: bool = False) -> str:
    """Return all the text of standard input. Blocks. Raises InvalidRequestError."""
    return decode_text(sys.stdin.buffer.read(), "standard input", keeps_line_ends=keeps_line_ends)
