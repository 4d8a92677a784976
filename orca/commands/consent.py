"""Get the user's consent to the harm that a deploy does."""

from collections.abc import Sequence

from orca.commands.progress import Report, SpecWarning
from orca.commands.undone_release import Confirm
from orca.errors import ConsentRequiredError


class Consent:
    """The harms that the user has accepted during one deploy.

    If it `is_given` beforehand, it covers all. Otherwise `ask` shows them to the user. Where nobody can be asked, the
    deploy stops, and its error says how to give consent: `remedy` completes "if you mean it, ...".
    """

    def __init__(
        self, *, is_given: bool = False, ask: Confirm | None = None, remedy: str = "deploy with --yes"
    ) -> None:
        self._is_given = is_given
        self._ask = ask
        self._remedy = remedy
        self._accepted: set[str] = set()

    async def obtain(self, harms: Sequence[str], report: Report) -> None:
        """Raise OrcaError unless the user accepts `harms`. Each is a clause that follows "this deploy"."""
        new = [harm for harm in harms if harm not in self._accepted]
        if not new:
            return

        sentences = [f"this deploy {harm}" for harm in new]
        if self._is_given:
            for sentence in sentences:
                report(SpecWarning(text=sentence))
        elif self._ask is not None:
            await self._ask(sentences)
        else:
            raise ConsentRequiredError.of(new, hint=f"if you mean it, {self._remedy}")
        self._accepted.update(new)
