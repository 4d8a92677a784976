"""Have a model write the summaries of alerts in the background, and keep them."""

import math
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable
from dataclasses import dataclass
from typing import Final, Protocol

import trio
from msgspec.structs import replace

from node.alerts.log_message import stable_text
from node.alerts.summaries.fact_check import checked_summary
from node.alerts.summaries.prompt import Prompt, summary_prompt
from node.core.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.alert import AlertProse, AlertView
from orca.model.ids import ProjectName
from orca.model.incident_evidence import ChangeSupport, CitedSentence
from orca.model.incident_report import IncidentReport

KEPT_MAX: Final = 256
QUEUED_MAX: Final = 16
WRITES_MAX: Final = 5
"""For one occurrence of an alert, so that an error whose words keep changing cannot keep the model running."""
RETRY_S: Final = 60.0

ReadIncident = Callable[[str, Collection[ProjectName]], Awaitable[tuple[AlertView, IncidentReport]]]
"""Returns the alert with an ID and its report, as seen from some projects or from all. Raises OrcaError."""


class Writer(Protocol):
    """A model that writes summaries: the node's own, or one behind an endpoint."""

    is_external: bool

    @property
    def name(self) -> str:
        """The model's name, or an empty string if there is none."""
        ...

    async def write(self, prompt: Prompt) -> str:
        """Return the model's response. Raises OrcaError."""
        ...


async def write_summary(writer: Writer, report: IncidentReport) -> AlertProse:
    """Return the summary of an incident, or a note that says why there is none. Raises OrcaError."""
    if writer.is_external and not report.is_fully_redacted:
        note = "this node cannot remove the project's secrets, so it sent nothing to the endpoint"
        return AlertProse(model=writer.name, note=note)

    prompt = summary_prompt(report)
    text = checked_summary(await writer.write(prompt), prompt.evidence)
    if not text:
        return AlertProse(model=writer.name, note="the model wrote nothing that the evidence supports")
    return AlertProse(model=writer.name, text=text, sentences=(CitedSentence(text=text, evidence=()),))


def _finding_of(alert: AlertView) -> Hashable:
    """Return what a summary explains. It leaves out the numbers, which differ at every reading of a live incident.

    It includes the projects, so that a caller never gets a summary of more than it may see.
    """
    cause = stable_text(alert.causes[0].cause) if alert.causes else ""
    changes = frozenset(change.text for change in alert.changes if change.support is not ChangeSupport.UNRELATED)
    return alert.id, alert.projects, cause, stable_text(alert.failure), changes


@dataclass(frozen=True)
class _Result:
    prose: AlertProse
    expires_at: float = math.inf


class Summarizer:
    """Writes one summary at a time while `run` is running. Without a `writer`, alerts have none."""

    def __init__(self, writer: Writer | None) -> None:
        self._writer = writer
        self._results: dict[Hashable, _Result] = {}
        self._queue: dict[Hashable, tuple[str, Collection[ProjectName]]] = {}
        self._writes: dict[Hashable, int] = {}
        self._changed = Wakeup()

    @property
    def model(self) -> str:
        """The name of the model that writes summaries, or an empty string."""
        return "" if self._writer is None else self._writer.name

    def needs_summary(self, alert: AlertView) -> bool:
        """Return whether a diagnosed alert has no summary, and none is being written."""
        finding = _finding_of(alert)
        is_known = alert.prose is not None or self._prose(finding) is not None or finding in self._queue
        return alert.summary is not None and not is_known and bool(self.model)

    def adopt(self, alerts: Iterable[AlertView]) -> None:
        """Keep the summaries that other nodes have written."""
        for alert in alerts:
            if alert.prose is not None and alert.prose.text:
                _remember(self._results, _finding_of(alert), _Result(alert.prose))

    def request(self, alert: AlertView, projects: Collection[ProjectName]) -> None:
        """Queue the summary of an alert that was diagnosed for `projects`, if it needs one and the queue has room."""
        if self.needs_summary(alert) and len(self._queue) < QUEUED_MAX:
            self._queue[_finding_of(alert)] = (alert.id, projects)
            self._changed.notify()

    def with_summary(self, alert: AlertView) -> AlertView:
        """Add the summary to an alert, or mark that it is pending. This never waits for the model."""
        if alert.summary is None or alert.prose is not None:
            return alert
        if _finding_of(alert) in self._queue:
            return replace(alert, summary=replace(alert.summary, is_pending=True))
        return replace(alert, prose=self._prose(_finding_of(alert)))

    async def wait_for(self, alert: AlertView) -> None:
        """Wait while the summary of `alert` is pending."""
        while _finding_of(alert) in self._queue:
            await self._changed.wait(self._changed.count)

    async def run(self, read: ReadIncident) -> None:
        """Serve the queue until cancelled."""
        while True:
            if not self._queue:
                await self._changed.wait(self._changed.count)
                continue

            finding, (name, projects) = next(iter(self._queue.items()))
            problem = "the finding has changed"
            try:
                await self._write(*await read(name, projects))
            except OrcaError as error:
                problem = error.message
            finally:
                del self._queue[finding]
                self._changed.notify()

            # Without any result, a caller that still sees this finding would queue it again at once.
            if self._prose(finding) is None:
                failure = AlertProse(model=self.model, note=problem)
                _remember(self._results, finding, _Result(failure, trio.current_time() + RETRY_S))

    async def _write(self, alert: AlertView, report: IncidentReport) -> None:
        """Write the summary of the alert as it is now, which may differ from the one that was queued."""
        assert self._writer is not None, "nothing is queued without a model"
        finding = _finding_of(alert)
        if self._prose(finding) is not None:
            return

        occurrence = (alert.id, alert.since_ms)
        writes = self._writes.get(occurrence, 0)
        if writes < WRITES_MAX:
            prose = await write_summary(self._writer, report)
        else:
            prose = AlertProse(model=self.model, note="the error keeps changing")
        _remember(self._writes, occurrence, writes + 1)
        expires_at = math.inf if writes < WRITES_MAX else trio.current_time() + RETRY_S
        _remember(self._results, finding, _Result(prose, expires_at))

    def _prose(self, finding: Hashable) -> AlertProse | None:
        result = self._results.get(finding)
        return result.prose if result is not None and trio.current_time() < result.expires_at else None


def _remember[ValueT, Value](kept: dict[Hashable, ValueT], key: Hashable, value: ValueT) -> None:
    kept.pop(key, None)
    kept[key] = value
    if len(kept) > KEPT_MAX:
        oldest = next(iter(kept))
        del kept[oldest]
