"""Separate the message of a log line from what the logger adds. No I/O."""

import re
from typing import Final

_LOG_PREFIX: Final = re.compile(
    r"^(?:\s|\[[^\]]{0,60}\]:?|\d+:[MCSX] \d+ \w+ |\d{4}[-/]\d\d[-/]\d\d[T ]?|\d{4} |\d\d:\d\d:\d\d[\d.,]*Z?|"
    r"(?:UTC|GMT)\b|\d+#\d+:|\*\d+ |[#*] )+"
)
_REQUEST_CONTEXT: Final = re.compile(r", client: .*")
_VARYING: Final = re.compile(r"\b(?=[a-f]*\d)[0-9a-f]{6,}[0-9a-f-]*|\d(?:[\w.:-]*\w)?")
"""Counts, times, addresses and IDs."""
_NOT_A_MESSAGE: Final = re.compile(
    r'HTTP/[\d.]+"? \d|^\W*$|Exception on /|Error handling request|above exception|'
    r'^(?:Traceback|File(?= ")|at|raise|throw|return|await|assert|with|for|if) |^[\w., ]+ [-+]?= |^[\w.]+\(.*[),]$'
)
"""Access logs and stack traces, which have lost their indentation."""


def message_of(line: str) -> str:
    """Return a log line without its timestamp, process ID and request context."""
    return _REQUEST_CONTEXT.sub("", _LOG_PREFIX.sub("", line)) or line


def is_message(text: str) -> bool:
    """Return whether a log line says something, unlike an access log entry or a part of a stack trace."""
    return _NOT_A_MESSAGE.search(text) is None


def stable_text(text: str) -> str:
    """Return the form of `text` that its repetitions share."""
    return _VARYING.sub("N", text)
