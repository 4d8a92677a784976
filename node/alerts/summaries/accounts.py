"""Have a model write the account of an incident report, and check each sentence as it arrives."""

from collections.abc import Callable, Collection
from typing import Final, Protocol

from msgspec.structs import replace

from node.alerts.summaries.account_prompt import AccountPrompt, prompt_of
from node.alerts.summaries.fact_check import check_account
from orca.errors import OrcaError
from orca.model.alert import AlertProse
from orca.model.incident_evidence import CitedSentence, ReportSection
from orca.model.incident_report import IncidentReport

CONCURRENT_MAX: Final = 2
"""Concurrent requests, so that viewers do not pile up on a slow model."""
CACHED_MAX: Final = 32
"""Cached accounts, so that viewing the same evidence again costs neither time nor money."""
TEXT_CHARACTERS_MAX: Final = 20_000
_WITHOUT_PROGRAM_TEXT: Final = frozenset({ReportSection.SYMPTOMS, ReportSection.TIMELINE, ReportSection.METRICS})


class Writer(Protocol):
    """A model that writes accounts: the node's own, or one behind an endpoint."""

    evidence_characters_max: int
    is_external: bool

    @property
    def name(self) -> str:
        """The model's name, or an empty string if there is none."""
        ...

    async def write(self, prompt: AccountPrompt, on_text: Callable[[str], None]) -> None:
        """Pass the generated text to `on_text` in chunks. Raises OrcaError."""
        ...


class Accounts:
    """`names` returns the names of the cluster's services and nodes. Without a `writer`, there are no accounts."""

    def __init__(self, writer: Writer | None, names: Callable[[], Collection[str]]) -> None:
        self._writer = writer
        self._names = names
        self._in_flight = 0
        self._cache: dict[tuple[str, AccountPrompt], str] = {}

    @property
    def model(self) -> str:
        """The name of the model that writes accounts, or an empty string."""
        return "" if self._writer is None else self._writer.name

    async def write(
        self, report: IncidentReport, on_sentence: Callable[[AlertProse], None] = lambda _: None
    ) -> AlertProse | None:
        """Return the account, or None without a model. `on_sentence` gets the account so far whenever it grows."""
        writer, model = self._writer, self.model
        if writer is None or not model:
            return None
        is_restricted = writer.is_external and not report.is_fully_redacted
        evidence = [one for one in report.evidence if not is_restricted or one.section in _WITHOUT_PROGRAM_TEXT]
        prompt = prompt_of(evidence, writer.evidence_characters_max)
        draft = _Draft(model, report, prompt, self._names(), on_sentence)
        if not prompt.items:
            return draft.finish("the report has no evidence that the model may read")
        if (model, prompt) in self._cache:
            draft.add(self._cache[model, prompt])
            return draft.finish()
        if self._in_flight >= CONCURRENT_MAX:
            return draft.finish("the model is busy with other alerts")
        self._in_flight += 1
        try:
            await writer.write(prompt, draft.add)
        except OrcaError as error:
            return draft.finish(error.message)
        finally:
            self._in_flight -= 1
        self._cache[model, prompt] = draft.text
        while len(self._cache) > CACHED_MAX:
            del self._cache[next(iter(self._cache))]
        return draft.finish()


class _Draft:
    """The text that a model has written so far."""

    def __init__(
        self,
        model: str,
        report: IncidentReport,
        prompt: AccountPrompt,
        names: Collection[str],
        on_sentence: Callable[[AlertProse], None],
    ) -> None:
        self.text = ""
        self._model = model
        self._items = {one.number: one for one in report.evidence}
        self._evidence = dict(prompt.items)
        self._names = names
        self._on_sentence = on_sentence
        self._shown = 0

    def add(self, chunk: str) -> None:
        """Append `chunk`, and report the account if a line that it completes passes the check."""
        if len(self.text) + len(chunk) > TEXT_CHARACTERS_MAX:
            chunk = chunk[: TEXT_CHARACTERS_MAX - len(self.text)]
        self.text += chunk
        if "\n" in chunk and len((account := self._account()).sentences) > self._shown:
            self._shown = len(account.sentences)
            self._on_sentence(account)

    def finish(self, problem: str = "") -> AlertProse:
        """Return the account. A line that was cut off is left out."""
        account = self._account()
        note = "; ".join(filter(None, (problem, account.note)))
        return replace(account, note=note if note or account.text else "the model wrote nothing")

    def _account(self) -> AlertProse:
        checked = check_account(self.text.rpartition("\n")[0], self._evidence, self._names)
        sentences = tuple(
            CitedSentence(text=text, evidence=tuple(self._items[one] for one in cited))
            for text, cited in checked.sentences
        )
        parts = [
            " ".join((text, *(f"[{one}: {self._evidence[one]}]" for one in cited))) for text, cited in checked.sentences
        ]
        count = "1 sentence" if checked.dropped == 1 else f"{checked.dropped} sentences"
        return AlertProse(
            model=self._model,
            text=" ".join([*parts, *(["The model could not tell the cause."] if checked.is_cause_unknown else [])]),
            note=f"omitted {count} not supported by the evidence" if checked.dropped else "",
            sentences=sentences,
            is_cause_unknown=checked.is_cause_unknown,
        )
