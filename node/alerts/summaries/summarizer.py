"""Have a model write in the background, and keep what it wrote."""

import math
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final, Protocol

import trio
from msgspec.structs import replace

from node.alerts.summaries.alert_facts import alert_fact
from node.alerts.summaries.status_note import StatusNote
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.alerts.views import AlertProse, AlertView, Overview

KEPT_MAX: Final = 256
QUEUED_MAX: Final = 16
RETRY_S: Final = 60.0


class Writer(Protocol):
    """A model: the node's own, or one behind an endpoint."""

    is_external: bool

    @property
    def name(self) -> str:
        """The model's name, or an empty string if there is none."""
        ...

    async def write(self, prompt: str) -> str:
        """Return the model's response. Raises OrcaError."""
        ...


class Task(Protocol):
    """Something to write. It is its own key, so a caller gets only the text for facts that it already has."""

    @property
    def prompt(self) -> str:
        """The message to the model."""
        ...

    def checked(self, response: str) -> str:
        """Return what may be shown of the model's response."""
        ...


@dataclass(frozen=True)
class _Result:
    prose: AlertProse
    expires_at: float = math.inf


def note_of(alert: AlertView) -> StatusNote:
    """Return the task that summarizes a diagnosed alert."""
    return StatusNote((alert_fact(alert),))


class Summarizer:
    """Writes one text at a time while `run` is running. Only `wait_for` waits for the model."""

    def __init__(self, writer: Writer | None) -> None:
        self.writer = writer
        self._results: dict[Task, _Result] = {}
        self._queue: list[Task] = []
        self._changed = Wakeup()

    @property
    def model(self) -> str:
        """The name of the model, or an empty string."""
        return "" if self.writer is None else self.writer.name

    def is_missing(self, task: Task) -> bool:
        """Return whether a model could write `task`, which is neither written nor queued."""
        return self._prose(task) is None and task not in self._queue and bool(self.model)

    def request(self, task: Task) -> None:
        """Queue a task if it is missing."""
        if self.is_missing(task):
            self._queue = [*self._queue, task][-QUEUED_MAX:]
            self._changed.notify()

    def adopt(self, alerts: Iterable[AlertView]) -> None:
        """Keep the summaries that other nodes have written, if they pass this node's check."""
        for alert in alerts:
            note = note_of(alert)
            if alert.prose is not None and alert.prose.text and note.checked(alert.prose.text) == alert.prose.text:
                self._keep(note, _Result(alert.prose))

    def with_summary(self, alert: AlertView) -> AlertView:
        """Add the summary to an alert, or mark that it is pending."""
        if alert.summary is None or alert.prose is not None:
            return alert
        note = note_of(alert)
        return replace(alert, summary=replace(alert.summary, is_pending=note in self._queue), prose=self._prose(note))

    def worded(self, overview: Overview) -> Overview:
        """Add the model's words to an overview, or else request them."""
        if not overview.facts:
            return overview
        note = StatusNote(overview.facts)
        self.request(note)
        return replace(overview, prose=self._prose(note), is_pending=note in self._queue)

    async def wait_for(self, task: Task) -> AlertProse | None:
        """Return the text of a task; None without a model, or if newer tasks have displaced it."""
        self.request(task)
        while task in self._queue:
            await self._changed.wait(self._changed.count)
        return self._prose(task)

    async def run(self) -> None:
        """Serve the queue until cancelled."""
        while True:
            if not self._queue:
                await self._changed.wait(self._changed.count)
                continue

            task = self._queue[-1]  # while an outage develops, the older facts are already outdated
            self._keep(task, await self._write(task))
            self._queue = [other for other in self._queue if other != task]
            self._changed.notify()

    async def _write(self, task: Task) -> _Result:
        assert self.writer is not None, "nothing is queued without a model"
        try:
            text = task.checked(await self.writer.write(task.prompt))
        except OrcaError as error:
            return _Result(AlertProse(model=self.model, note=error.message), trio.current_time() + RETRY_S)
        if not text:
            return _Result(AlertProse(model=self.model, note="its words did not match the facts"))
        return _Result(AlertProse.of(self.model, text))

    def _prose(self, task: Task) -> AlertProse | None:
        result = self._results.get(task)
        return result.prose if result is not None and trio.current_time() < result.expires_at else None

    def _keep(self, task: Task, result: _Result) -> None:
        self._results.pop(task, None)
        self._results[task] = result
        if len(self._results) > KEPT_MAX:
            oldest = next(iter(self._results))
            del self._results[oldest]
