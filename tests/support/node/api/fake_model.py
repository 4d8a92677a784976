"""Fake language models with given responses, or a given reason to fail."""

from node.alerts.local_model.messages import Answer
from orca.errors import NotAvailableError


class FakeModel:
    """Responds with `text` once `reason` is cleared."""

    name = "fake"

    def __init__(self):
        self.reason = "no model is installed"
        self.text = ""
        self.asked = []

    def unavailable_reason(self):
        return self.reason

    async def complete(self, request, timeout_s):
        if self.reason:
            raise NotAvailableError(self.reason)
        self.asked.append(request)
        return Answer(text=self.text)


class FakeWriter:
    """Writes `text` or else `restated` facts, or raises `error`. With `proceed`, it first waits for that event."""

    is_external = False

    def __init__(self, name="large"):
        self.name = name
        self.text = ""
        self.error = None
        self.proceed = None
        self.asked = []

    async def write(self, prompt):
        self.asked.append(prompt)
        if self.proceed is not None:
            await self.proceed.wait()
        if self.error is not None:
            raise self.error
        return self.text or restated(prompt)


def restated(prompt):
    """Return what a faithful model writes of the facts in a prompt."""
    facts = prompt.rpartition("Facts:")[2].split("\n- ")[1:]
    return " ".join(f"Currently, {fact}" for fact in facts)
