"""The parts of a summary, and the template that joins them. No I/O."""

from collections.abc import Sequence

import msgspec

from orca.model.alert import PossibleCause
from orca.model.remedy import RemedyAction


class Brief(msgspec.Struct, frozen=True, kw_only=True):
    """`opening` leads up to the cause. `log` is untrusted. `change` is a whole sentence."""

    opening: str
    cause: PossibleCause
    advice: str
    log: str = ""
    change: str = ""

    @property
    def template(self) -> str:
        """The summary without a model."""
        quote = f" (“{self.log}”)" if self.log else ""
        change = f" {self.change}" if self.change else ""
        return f"{self.opening} {self.cause.cause}{quote}.{change} {self.next_step}."

    @property
    def next_step(self) -> str:
        """The advice with its command, as a sentence without its period."""
        advice = self.advice
        command = f"`{self.cause.command}`"
        if self.cause.fix is None:
            return f"{advice}; see {command}" if advice else f"Start with {command}"
        if self.cause.fix.action is RemedyAction.ROLLBACK:
            return f"{advice}, or undo the deploy with {command}" if advice else f"Undo the deploy with {command}"
        return f"{advice} with {command}" if advice else f"Run {command}"


def listed(names: Sequence[str], at_most: int = 3) -> str:
    """Return `a, b and c`, counting the names beyond `at_most`."""
    shown = [*names[:at_most], *([f"{len(names) - at_most} more"] if len(names) > at_most else [])]
    return " and ".join(filter(None, (", ".join(shown[:-1]), shown[-1])))


def without_marks(text: str) -> str:
    """Return `text` without the marks that delimit quotes and commands in a summary."""
    return text.translate(str.maketrans("`“”", '\'""'))
