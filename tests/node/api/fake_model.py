"""A model in memory: it likes the ending best that names a word of `likes`, or has a reason not to answer."""

from collections.abc import Sequence

from node.alerts.local_model.messages import Answer, Choice
from orca.errors import NotAvailableError
from orca.model.alert import AlertProse, AlertView


class FakeModel:
    def __init__(self) -> None:
        self.reason = "no model is installed"
        self.likes = ""
        self.asked: list[Choice] = []

    def refusal(self) -> str:
        return self.reason

    async def ask(self, choices: Sequence[Choice]) -> Answer:
        if self.reason:
            raise NotAvailableError(self.reason)
        self.asked += choices
        return Answer(scores=tuple(tuple(0.0 if self.likes in end else -9.0 for end in one.endings) for one in choices))


class FakeWriter:
    """Writes the first fact."""

    async def write(self, alert: AlertView) -> AlertProse | None:
        return AlertProse(model="large", text=alert.facts[0])
