"""A fake language model with given responses, or a given reason to fail."""

from node.alerts.local_model.background import Result
from node.alerts.local_model.messages import Answer
from node.core.wakeup import Wakeup
from orca.errors import NotAvailableError


class FakeModel:
    """Responds with `text` once `reason` is cleared. `ratings` has the log odds of prompts that contain a word."""

    name = "fake"

    def __init__(self):
        self.reason = "no model is installed"
        self.text = ""
        self.ratings = {}
        self.asked = []

    def unavailable_reason(self):
        return self.reason

    def respond(self, request):
        if self.reason:
            raise NotAvailableError(self.reason)
        self.asked.append(request)
        rating = next((one for word, one in self.ratings.items() if word in request.prompt), 0.0)
        return Answer(text=self.text, log_odds=rating)

    async def complete(self, request, timeout_s):
        return self.respond(request)


class InstantCompletions:
    """Stands in for `BackgroundCompletions`; nothing is ever pending."""

    def __init__(self, model):
        self._model = model
        self.done = Wakeup()

    def result(self, key, request):
        try:
            return Result(log_odds=self._model.respond(request).log_odds, model=self._model.name)
        except NotAvailableError as error:
            return Result(problem=error.message)


class FakeWriter:
    """Selects every log line, and writes `lines`, by default the first evidence.

    With `proceed`, it waits for that event after the first line.
    """

    name = "large"
    candidates_max = 30
    evidence_characters_max = 5000
    is_external = False

    def __init__(self, *lines):
        self.lines = lines
        self.proceed = None
        self.asked = []
        self.offered = []

    async def select(self, headline, candidates):
        self.offered.append(candidates)
        return list(candidates)

    async def choose(self, failure, changes):
        return list(changes)

    async def write(self, prompt, on_text):
        self.asked.append(prompt)
        for line in self.lines or prompt.question.split("\n")[1:2]:
            on_text(f"{line}\n")
            if self.proceed is not None:
                await self.proceed.wait()
