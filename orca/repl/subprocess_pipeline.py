"""Run a shell command in a child process and pipe its output through filters."""

import os
import signal
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from orca.errors import OrcaError
from orca.repl.filters import make_filter
from orca.repl.pipeline import Pipeline

EXIT_BROKEN_PIPE: Final = 141


def run_pipeline(
    pipeline: Pipeline, run: Callable[[Sequence[str]], int], on_interrupt: Callable[[], None] = lambda: None
) -> int:
    """Call `run` in a child, which receives Ctrl-C, and return its exit code. Raises OrcaError for invalid filters.

    `on_interrupt` is called for every Ctrl-C, including one that the child misses because it is starting or exiting.
    """
    filters = [make_filter(words) for words in pipeline.filters]
    sys.stdout.flush()
    sys.stderr.flush()
    reading, writing = os.pipe() if filters else (-1, -1)
    # Block SIGINT until both processes have installed their handlers, so that it stops only the child.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    child = os.fork()
    if not child:
        if filters:
            os.close(reading)
            os.dup2(writing, sys.stdout.fileno())
            os.close(writing)
        _run_child(pipeline.command, run)
    before = signal.signal(signal.SIGINT, lambda *_: on_interrupt())
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
    try:
        refused: OrcaError | None = None
        if filters:
            os.close(writing)
            try:
                _filter_output(reading, filters)
            except OrcaError as error:
                refused = error
        _, status = os.waitpid(child, 0)
    finally:
        signal.signal(signal.SIGINT, before)
    if refused is not None:
        raise refused
    code = os.waitstatus_to_exitcode(status)
    if filters and code == EXIT_BROKEN_PIPE:  # a filter such as head stopped reading
        return 0
    return code if code >= 0 else 128 - code


def _filter_output(reading: int, filters: Sequence[Callable[[Iterator[str]], Iterator[str]]]) -> None:
    with os.fdopen(reading, encoding="utf-8", errors="replace") as source:
        lines: Iterator[str] = (line.rstrip("\n") for line in source)
        for one in filters:
            lines = one(lines)
        for line in lines:
            sys.stdout.write(line + "\n")
            sys.stdout.flush()


def _run_child(words: Sequence[str], run: Callable[[Sequence[str]], int]) -> None:
    """Run the command in the child process and exit."""
    code = 1
    try:
        signal.signal(signal.SIGINT, _leave)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGINT})
        code = run(words)
    except SystemExit as end:
        code = end.code if isinstance(end.code, int) else 1
    except BaseException:  # noqa: BLE001 - a child never returns into the shell
        sys.excepthook(*sys.exc_info())
    finally:
        with suppress(BrokenPipeError, ValueError):
            sys.stdout.flush()
        with suppress(BrokenPipeError, ValueError):
            sys.stderr.flush()
        os._exit(code)


def _leave(_number: int, _frame: object) -> None:
    os._exit(130)
