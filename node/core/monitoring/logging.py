"""Log configuration: one line per entry on stderr, as text or JSON."""

import logging
import sys
from typing import TextIO, cast

import structlog

from orca.config import LogFormat


class _BestEffortFile:
    """A file wrapper that drops output on errors, so that a full disk or a broken pipe does not stop the node."""

    def __init__(self, file: TextIO) -> None:
        self._file = file

    def write(self, text: str) -> int:
        """Write `text`, ignoring errors."""
        try:
            return self._file.write(text)
        except OSError:
            return 0

    def flush(self) -> None:
        """Flush, ignoring errors."""
        try:
            self._file.flush()
        except OSError:
            return


def configure_logging(how: LogFormat) -> None:
    """Set up structlog for the whole process; the last call wins.

    Unlike structlog's default, tracebacks omit local variables, which may hold secrets.
    """
    shared: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
    ]
    if how is LogFormat.JSON:
        last: list[structlog.typing.Processor] = [
            structlog.processors.ExceptionRenderer(structlog.tracebacks.ExceptionDictTransformer(show_locals=False)),
            structlog.processors.JSONRenderer(),
        ]
    else:
        last = [
            structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty(), exception_formatter=structlog.dev.plain_traceback)
        ]
    structlog.configure(
        processors=[*shared, *last],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=structlog.PrintLoggerFactory(file=cast("TextIO", _BestEffortFile(sys.stderr))),
        cache_logger_on_first_use=False,
    )
