"""What happened in a run, and the violations that any of its threads found."""

import time


class ViolationError(AssertionError):
    """A check has failed."""


class History:
    """`echo` is called with each line as it is recorded."""

    def __init__(self, echo=None):
        self.lines = []
        self._echo = echo
        self._began_at = time.time()
        self._violation = ""

    def offset(self, unix_time):
        return f"{unix_time - self._began_at:.1f}"

    def note(self, text):
        self.lines.append(f"{self.offset(time.time()):>7} {text}")
        if self._echo:
            self._echo(self.lines[-1])

    def violate(self, text):
        """Record the first violation; later ones tend to be its consequences."""
        if not self._violation:
            self._violation = text
            self.note(f"VIOLATION: {text}")

    def check(self):
        """Raise the violation, if there is one."""
        if self._violation:
            raise ViolationError(self._violation)
