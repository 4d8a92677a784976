"""Detect output that was changed on its way through a log, as that of a run on an older node is. No I/O."""

import hashlib
from typing import Final

import msgspec

from orca.model.core_api_view import LogRecord
from orca.model.spec import LogSpec

_LINE_BYTES_MAX: Final = 16 * 1024 - 4
"""A log splits longer lines, less the bytes of a character that is moved to the next part."""
_RECORD_BYTES: Final = 80
"""A log's overhead for each line."""


class LoggedOutput:
    """A summary of the lines of a log. `problem` says why they may differ from what the command wrote to stdout."""

    def __init__(self, limits: LogSpec) -> None:
        self._free_bytes = limits.file_bytes_max // 2  # Docker escapes more characters than we count
        self._stdout = hashlib.sha256()
        self.problem = ""

    def add(self, record: LogRecord) -> None:
        """Examine the next line."""
        self._free_bytes -= len(msgspec.json.encode(record.text)) + _RECORD_BYTES
        if record.stream == "stdout":
            line = record.text.encode()
            self._stdout.update(line + b"\n")
            if "\ufffd" in record.text or "\0" in record.text:
                self.problem = "it is not text"
            elif len(line) >= _LINE_BYTES_MAX:
                self.problem = "it has a line of 16 KiB or more"
        if self._free_bytes < 0:
            self.problem = self.problem or "it is too large for a log"

    def digest(self) -> bytes:
        """Return a hash of the lines on stdout."""
        return self._stdout.digest()
