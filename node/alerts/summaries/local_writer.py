"""Let the node's own model write a summary."""

from typing import Final

from node.alerts.local_model.driver import HUNG_AFTER_S, LocalModel
from node.alerts.local_model.messages import Completion
from node.alerts.summaries.prompt import INSTRUCTIONS, Prompt

TOKENS_MAX: Final = 180


class LocalWriter:
    """Implements `summarizer.Writer`."""

    is_external = False

    def __init__(self, model: LocalModel) -> None:
        self._model = model

    @property
    def name(self) -> str:
        """The model's name, or an empty string if none is installed."""
        return self._model.name

    async def write(self, prompt: Prompt) -> str:
        """Return the model's response. Raises NotAvailableError."""
        request = Completion(
            prefix=INSTRUCTIONS, prompt=prompt.text, grammar=prompt.grammar, tokens_max=TOKENS_MAX, is_chat=True
        )
        return (await self._model.complete(request, HUNG_AFTER_S)).text
