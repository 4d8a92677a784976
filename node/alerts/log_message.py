"""Separate the message of a log line from what the logger adds. No I/O."""

import re
from typing import Final

_LOG_PREFIX: Final = re.compile(
    r"^(?:\s|\[[^\]]{0,60}\]:?|\d+:[MCSX] \d+ \w+ |\d{4}[-/]\d\d[-/]\d\d[T ]?|\d{4} |\d\d:\d\d:\d\d[\d.,]*Z?|"
    r"(?:UTC|GMT)\b|\d+#\d+:|\*\d+ |[#*] )+"
)
_REQUEST_CONTEXT: Final = re.compile(r", client: .*")


def message_of(line: str) -> str:
    """Return a log line without its timestamp, process ID and request context."""
    return _REQUEST_CONTEXT.sub("", _LOG_PREFIX.sub("", line)) or line
