"""Let the node's own model select log lines and write an account."""

from collections.abc import Callable, Sequence
from typing import Final

from node.alerts.local_model.background import BackgroundCompletions
from node.alerts.local_model.driver import HUNG_AFTER_S, LocalModel
from node.alerts.local_model.messages import Completion
from node.alerts.summaries.account_prompt import Prompt
from node.alerts.summaries.decisive_change import change_requests, decisive_change
from node.alerts.summaries.decisive_line import REFERENCE_LINE, rating_request, serious_lines
from node.alerts.summaries.line_selection import message_in
from orca.model.incident_evidence import ReportItem

TOKENS_MAX: Final = 160


class LocalWriter:
    """Implements `accounts.Writer`. It shares the ratings of log lines with the summaries, through `completions`."""

    candidates_max = 10
    """Rating a line takes a second or two."""
    evidence_characters_max = 900
    """With the examples and the response, this fits the model's context even at two characters a token."""
    is_external = False

    def __init__(self, model: LocalModel, completions: BackgroundCompletions) -> None:
        self._model = model
        self._completions = completions

    @property
    def name(self) -> str:
        """The model's name, or an empty string if none is installed."""
        return self._model.name

    async def select(self, headline: str, candidates: Sequence[ReportItem]) -> list[ReportItem]:
        """Return the serious lines, the most serious first. Raises NotAvailableError."""
        del headline  # A small model judges a line best when it sees nothing else.
        by_message = {message_in(item): item for item in candidates}
        ratings = {}
        for message in (REFERENCE_LINE, *by_message):
            request = rating_request(message)
            ratings[request] = await self._completions.log_odds(request)
        return [by_message[message] for message in serious_lines(list(by_message), ratings)]

    async def choose(self, failure: str, changes: Sequence[ReportItem]) -> list[ReportItem]:
        """Return the one change that fits `failure`, or none. Raises NotAvailableError."""
        texts = [item.text for item in changes]
        ratings = {request: await self._completions.log_odds(request) for request in change_requests(failure, texts)}
        chosen = decisive_change(failure, texts, ratings)
        return [item for item in changes if item.text == chosen]

    async def write(self, prompt: Prompt, on_text: Callable[[str], None]) -> None:
        """Pass the generated lines to `on_text`. Raises NotAvailableError."""
        examples = [f"{question}\nAddition:\n{response}\n\n" for question, response in prompt.examples]
        request = Completion(
            prefix=f"{prompt.instructions}\n\n{''.join(examples)}",
            prompt=f"{prompt.question}\nAddition:\n",
            grammar=prompt.grammar,
            tokens_max=TOKENS_MAX,
            is_streamed=True,
        )
        await self._model.complete(request, HUNG_AFTER_S, on_text)
