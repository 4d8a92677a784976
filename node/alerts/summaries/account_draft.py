"""Turn the lines that a model has selected and the text that it has written so far into an account. No I/O."""

from collections.abc import Callable, Collection, Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.summaries.account_prompt import Prompt
from node.alerts.summaries.fact_check import CheckedAccount, check_account
from node.alerts.summaries.line_selection import distinct_lines
from orca.model.alert import AlertProse
from orca.model.incident_evidence import CitedSentence, ReportItem, ReportSection
from orca.model.incident_report import IncidentReport

TEXT_CHARACTERS_MAX: Final = 20_000
NOTHING_TO_ADD: Final = "nothing to add to the headline"


class AccountDraft:
    """`on_progress` gets the account whenever it grows. `names` are those of the cluster's services and nodes."""

    def __init__(
        self, model: str, report: IncidentReport, names: Collection[str], on_progress: Callable[[AlertProse], None]
    ) -> None:
        self.lines: tuple[ReportItem, ...] = ()
        self.text = ""
        self._model = model
        self._report = report
        self._names = names
        self._on_progress = on_progress
        self._evidence: dict[int, str] = {}
        self._sentences_shown = 0

    def select(self, selected: Sequence[ReportItem]) -> None:
        """Keep the best of the `selected` lines, and show them before the slower writing begins."""
        self.lines = distinct_lines(selected, self._report.finding)
        if self.lines:
            self._on_progress(self._account())

    def begin_text(self, prompt: Prompt) -> None:
        """Note the evidence that the sentences may cite."""
        self._evidence = dict(prompt.items)

    def add(self, chunk: str) -> None:
        """Append `chunk`, and show the account if a line that it completes passes the check."""
        chunk = chunk[: TEXT_CHARACTERS_MAX - len(self.text)]
        self.text += chunk
        if "\n" not in chunk:
            return

        account = self._account()
        if len(account.sentences) > self._sentences_shown:
            self._sentences_shown = len(account.sentences)
            self._on_progress(account)

    def check(self, text: str) -> CheckedAccount:
        """Check the complete lines of `text`. A line that was cut off is left out."""
        # Every client shows the impact next to the headline, so the impact alone is no news either.
        impact = [item.text for item in self._report.evidence if item.section is ReportSection.IMPACT]
        known = "\n".join([self._report.finding, *impact])
        return check_account(text.rpartition("\n")[0], self._evidence, self._names, known)

    def finish(self, problem: str = "") -> AlertProse:
        """Return the final account. `problem` says why the model did not finish."""
        account = self._account()
        if account.note and not account.text:
            account = self._with_cited_change(account)

        note = "; ".join(filter(None, (problem, account.note)))
        if not note and not account.text:
            return replace(account, note=NOTHING_TO_ADD, has_nothing_to_add=True)
        return replace(account, note=note)

    def _with_cited_change(self, account: AlertProse) -> AlertProse:
        """Add the change that a dropped sentence cited, in the report's words. Small models often misword it."""
        for item in self._report.evidence:
            is_cited = item.number in self._evidence and f"[{item.number}]" in self.text
            if is_cited and item.section is ReportSection.CHANGES:
                sentence = CitedSentence(text=item.text, evidence=(item,))
                return replace(account, text=f"[{item.number}: {item.text}]", sentences=(sentence,))
        return account

    def _account(self) -> AlertProse:
        items = {item.number: item for item in self._report.evidence}
        checked = self.check(self.text)

        parts = [f"[{line.number}: {line.text}]" for line in self.lines]
        sentences = []
        for text, numbers in checked.sentences:
            cited = tuple(items[number] for number in numbers)
            sentences.append(CitedSentence(text=text, evidence=cited))
            parts.append(text)
            for item in cited:
                parts.append(f"[{item.number}]" if item in self.lines else f"[{item.number}: {item.text}]")

        note = ""
        if checked.dropped:
            count = "1 sentence" if checked.dropped == 1 else f"{checked.dropped} sentences"
            note = f"omitted {count} not supported by the evidence"
        return AlertProse(
            model=self._model, text=" ".join(parts), note=note, lines=self.lines, sentences=tuple(sentences)
        )
