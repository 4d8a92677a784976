"""A fake language model that prefers completions containing a word of `likes`, or fails with a given reason."""

from node.alerts.local_model.background import Result
from node.alerts.local_model.messages import Answer
from node.core.wakeup import Wakeup
from orca.errors import NotAvailableError
from orca.model.alert import AlertProse, AlertView


class FakeModel:
    """Responds with `text` once `reason` is cleared."""

    name = "fake"

    def __init__(self):
        self.reason = "no model is installed"
        self.text = ""
        self.asked = []

    def unavailable_reason(self):
        return self.reason

    def respond(self, request):
        if self.reason:
            raise NotAvailableError(self.reason)
        self.asked.append(request)
        return Answer(text=self.text)

    async def complete(self, request, timeout_s):
        return self.respond(request)


class InstantCompletions:
    """Stands in for `BackgroundCompletions`; nothing is ever pending."""

    def __init__(self, model):
        self._model = model
        self.done = Wakeup()

    def result(self, key, request):
        try:
            return Result(text=self._model.respond(request).text, model=self._model.name)
        except NotAvailableError as error:
            return Result(problem=error.message)


class FakeWriter:
    """Writes the first fact."""

    async def write(self, alert: AlertView) -> AlertProse | None:
        return AlertProse(model="large", text=alert.facts[0])
