"""Have a model select the log lines that matter in an incident report, and then write about them."""

from collections.abc import Callable, Collection, Hashable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, Protocol, TypeVar

from node.alerts.log_message import stable_text
from node.alerts.summaries.account_draft import AccountDraft
from node.alerts.summaries.account_prompt import Prompt, account_prompt
from node.alerts.summaries.line_selection import candidates_of
from orca.errors import NotAvailableError, OrcaError
from orca.model.alert import AlertProse
from orca.model.incident_evidence import ChangeSupport, ReportItem, ReportSection
from orca.model.incident_report import IncidentReport

CONCURRENT_MAX: Final = 2
"""Concurrent requests, so that viewers do not pile up on a slow model."""
CACHED_MAX: Final = 32
"""Cached responses of each kind, so that viewing the same evidence again costs neither time nor money."""
_Value = TypeVar("_Value")


class Writer(Protocol):
    """A model that writes accounts: the node's own, or one behind an endpoint."""

    candidates_max: int
    evidence_characters_max: int
    is_external: bool

    @property
    def name(self) -> str:
        """The model's name, or an empty string if there is none."""
        ...

    async def select(self, headline: str, candidates: Sequence[ReportItem]) -> list[ReportItem]:
        """Return the log lines that matter, best first. Raises OrcaError."""
        ...

    async def choose(self, failure: str, changes: Sequence[ReportItem]) -> list[ReportItem]:
        """Return the changes that may explain `failure`. Raises OrcaError."""
        ...

    async def write(self, prompt: Prompt, on_text: Callable[[str], None]) -> None:
        """Pass the generated text to `on_text` in chunks. Raises OrcaError."""
        ...


class Accounts:
    """`names` returns the names of the cluster's services and nodes. Without a `writer`, there are no accounts.

    The caches ignore numbers, because the times, process IDs and rates in a live incident differ at every reading.
    """

    def __init__(self, writer: Writer | None, names: Callable[[], Collection[str]]) -> None:
        self._writer = writer
        self._names = names
        self._in_flight = 0
        self._selections: dict[Hashable, list[str]] = {}
        self._texts: dict[Hashable, tuple[str, int]] = {}
        """Each text, with the number of its sentences that failed the check when it was written."""

    @property
    def model(self) -> str:
        """The name of the model that writes accounts, or an empty string."""
        return "" if self._writer is None else self._writer.name

    async def write(
        self, report: IncidentReport, on_progress: Callable[[AlertProse], None] = lambda _: None
    ) -> AlertProse | None:
        """Return the account, or None without a model. `on_progress` gets the account so far whenever it grows."""
        writer = self._writer
        if writer is None or not writer.name:
            return None

        draft = AccountDraft(writer.name, report, self._names(), on_progress)
        if writer.is_external and not report.is_fully_redacted:
            return draft.finish("this node cannot remove the project's secrets, so it sent nothing to the endpoint")

        try:
            draft.select(await self._select(writer, report))
            await self._write_sentences(writer, report, draft)
        except OrcaError as error:
            return draft.finish(error.message)
        return draft.finish()

    async def _select(self, writer: Writer, report: IncidentReport) -> list[ReportItem]:
        candidates = {stable_text(item.text): item for item in candidates_of(report, writer.candidates_max)}
        if not candidates:
            return []

        key = (writer.name, report.alert, frozenset(candidates))
        if key not in self._selections:
            with self._turn():
                selected = await writer.select(report.finding, list(candidates.values()))
            _remember(self._selections, key, [stable_text(item.text) for item in selected])
        return [candidates[text] for text in self._selections[key]]

    async def _choose(self, writer: Writer, report: IncidentReport) -> list[ReportItem]:
        """Return the changes to write about. A model presents any change that it is given as the cause."""
        by_support: dict[ChangeSupport, list[ReportItem]] = {support: [] for support in ChangeSupport}
        for item in report.evidence:
            # A later change, such as a rollback, is a reaction.
            if item.section is ReportSection.CHANGES and (item.at_ms or 0) <= report.since_ms:
                by_support.setdefault(item.support or ChangeSupport.POSSIBLE, []).append(item)

        blamed = by_support[ChangeSupport.CONFIRMED] or by_support[ChangeSupport.LIKELY]
        if len(blamed) == 1:
            return blamed
        return await writer.choose(report.failure or report.finding, blamed or by_support[ChangeSupport.POSSIBLE])

    async def _write_sentences(self, writer: Writer, report: IncidentReport, draft: AccountDraft) -> None:
        changes = await self._choose(writer, report)
        prompt = account_prompt(report, draft.lines, changes, writer.evidence_characters_max)
        if prompt is None:
            return
        draft.begin_text(prompt)

        key = (writer.name, report.alert, stable_text(prompt.question))
        if key in self._texts:
            text, dropped = self._texts[key]
            # A sentence with an outdated number now fails the check. The model then writes a new account.
            if draft.check(text).dropped <= dropped:
                draft.add(text)
                return

        with self._turn():
            await writer.write(prompt, draft.add)
        if not draft.text.strip():
            raise NotAvailableError("the model wrote nothing")
        _remember(self._texts, key, (draft.text, draft.check(draft.text).dropped))

    @contextmanager
    def _turn(self) -> Iterator[None]:
        if self._in_flight >= CONCURRENT_MAX:
            raise NotAvailableError("the model is busy with other alerts")
        self._in_flight += 1
        try:
            yield
        finally:
            self._in_flight -= 1


def _remember(cache: dict[Hashable, _Value], key: Hashable, value: _Value) -> None:
    cache[key] = value
    if len(cache) > CACHED_MAX:
        oldest = next(iter(cache))
        del cache[oldest]
