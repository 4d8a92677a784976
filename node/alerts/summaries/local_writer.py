"""Let the node's own model write an account."""

from collections.abc import Callable
from typing import Final

from node.alerts.local_model.driver import HUNG_AFTER_S, LocalModel
from node.alerts.local_model.messages import Completion
from node.alerts.summaries.account_prompt import EXAMPLES, INSTRUCTIONS, AccountPrompt

TOKENS_MAX: Final = 160
_PREFIX: Final = f"{INSTRUCTIONS}\n\n" + "".join(f"Evidence:\n{one}\nAccount:\n{text}\n\n" for one, text in EXAMPLES)


class LocalWriter:
    """Implements `accounts.Writer`."""

    evidence_characters_max = 500
    """About 170 tokens. Reading them is most of the time to the first sentence."""
    is_external = False

    def __init__(self, model: LocalModel) -> None:
        self._model = model

    @property
    def name(self) -> str:
        """The model's name, or an empty string if none is installed."""
        return self._model.name

    async def write(self, prompt: AccountPrompt, on_text: Callable[[str], None]) -> None:
        """Pass the generated lines to `on_text`. Raises NotAvailableError."""
        request = Completion(
            prefix=_PREFIX,
            prompt=f"Evidence:\n{prompt.evidence}\nAccount:\n",
            grammar=prompt.grammar,
            tokens_max=TOKENS_MAX,
            is_streamed=True,
        )
        await self._model.complete(request, HUNG_AFTER_S, on_text)
