"""CLI entry point. Serves `--help` and `--version` without importing the parser."""

import gc
import io
import os
import sys
from collections.abc import Sequence

from orca.cli.subcommands import full_help_text, help_text
from orca.version import VERSION

_HELP: tuple[list[str], ...] = ([], ["--help"], ["-h"])


def main() -> None:
    """Run this process's command line and exit."""
    given = sys.argv[1:]
    text = _static_output(given)
    if text:
        sys.exit(_print(text))
    from orca.cli.operating_system import exit_unless_unix, name_process

    exit_unless_unix()
    _write_utf8()
    name_process()
    from orca.cli.interrupt import EXIT_INTERRUPTED, exit_on_interrupt

    exit_on_interrupt()
    code = run(given)
    if code == EXIT_INTERRUPTED:
        # A thread may still be reading stdin; a normal interpreter shutdown would wait for it or abort.
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(code)

    # At exit, Python searches all objects for cycles and frees them one by one, which delays a daemon's restart and
    # every command. It skips frozen objects. Exit handlers still run, and the standard streams are still flushed.
    gc.freeze()
    sys.exit(code)


def _write_utf8() -> None:
    """Write UTF-8 in any locale, so that no text fails to print and JSON is valid."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):  # a closed stream is None
            stream.reconfigure(encoding="utf-8", errors="backslashreplace")


def run(args: Sequence[str]) -> int:
    """Run one command and return its exit code."""
    given = list(args)
    if text := _static_output(given):
        return _print(text)
    from orca.cli.parser_and_dispatch import run_program

    return run_program(given)


def _static_output(given: list[str]) -> str:
    """Return the help or version text, or an empty string if the arguments must be parsed."""
    if "_ORCA_COMPLETE" in os.environ:
        return ""
    if given in _HELP:
        return help_text()
    if given == ["help"]:
        return full_help_text()
    if given != ["--version"]:
        return ""
    from orca.build_commit import commit, describe

    return f"orca {describe(VERSION, commit())}\n"


def _print(text: str) -> int:
    try:
        sys.stdout.write(text)
        sys.stdout.flush()
    except BrokenPipeError:
        # The reader closed the pipe. Redirect stdout so that Python's flush at exit does not fail too.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 141
    return 0
