"""Let the node's own model write a summary."""

from typing import Final

from node.alerts.local_model.driver import HUNG_AFTER_S, LocalModel
from node.alerts.local_model.messages import Completion

TOKENS_MAX: Final = 480
GRAMMAR: Final = 'root ::= sentence (" " sentence){0,24}\nsentence ::= ([^.\\n*`] | "." [^ \\n])+ "."\n'
"""One paragraph of plain sentences."""


class LocalWriter:
    """Implements `summarizer.Writer`."""

    is_external = False

    def __init__(self, model: LocalModel) -> None:
        self._model = model

    @property
    def name(self) -> str:
        """The model's name, or an empty string if none is installed."""
        return self._model.name

    async def write(self, prompt: str) -> str:
        """Return the model's response. Raises NotAvailableError."""
        request = Completion(prefix="", prompt=prompt, grammar=GRAMMAR, tokens_max=TOKENS_MAX, is_chat=True)
        return (await self._model.complete(request, HUNG_AFTER_S)).text
