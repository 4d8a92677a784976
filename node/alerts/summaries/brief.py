"""The parts of a summary, and the template that joins them. No I/O."""

from typing import Final

import msgspec

_FIXES: Final = ("orca start ", "orca scale ")


class Brief(msgspec.Struct, frozen=True, kw_only=True):
    """`opening` leads up to the cause. `log` is untrusted; `sign` is its part that matched a known message."""

    opening: str
    cause: str
    advice: str
    command: str
    log: str = ""
    sign: str = ""
    is_bug: bool = False
    """The type of an exception says something only about a bug."""

    def text(self, cause: str, advice: str, *, quotes_log: bool) -> str:
        """Return the summary with this wording of the cause and the advice."""
        quote = f" (“{self.log}”)" if quotes_log and self.log else ""
        return f"{self.opening} {cause}{quote}. {self._next_step(advice)}."

    @property
    def template(self) -> str:
        """The summary without a model."""
        return self.text(self.cause, self.advice, quotes_log=True)

    def _next_step(self, advice: str) -> str:
        command = f"`{self.command}`"
        if self.command.startswith("orca rollback "):
            return f"{advice}, or undo the last deploy with {command}" if advice else f"Undo the deploy with {command}"
        if self.command.startswith(_FIXES):
            return f"{advice} with {command}"
        return f"{advice}; see {command}" if advice else f"Start with {command}"
