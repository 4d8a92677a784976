"""Ask a large model what may have caused an incident. Its response is a guess, and no action depends on it. No I/O."""

import re
from typing import Final

import msgspec

from node.alerts.summaries.fact_check import sentences_of
from orca.model.alerts.incident_evidence import ReportSection
from orca.model.alerts.incident_report import IncidentReport

EVIDENCE_CHARACTERS_MAX: Final = 6000
SENTENCES_MAX: Final = 3
SENTENCE_CHARACTERS_MAX: Final = 450
_SECTIONS: Final = (ReportSection.CHANGES, ReportSection.OBSERVATIONS, ReportSection.LOGS)
_TASK: Final = (
    "Above is the evidence about a failure on a container orchestrator. In up to three short sentences, say what its "
    "likeliest cause is, and which evidence shows that. Say so if the evidence is not enough. Give no advice."
)
_NUMBER: Final = re.compile(r"\d+")
_PATH_OR_HOST: Final = re.compile(r"(?<![\w/])/[\w./-]*\w|\b[\w-]{2,}(?:\.[\w-]{2,})+")
_INSTRUCTION: Final = re.compile(
    r"\$\(|\| ?(?:ba)?sh\b|\b(?:orca|sudo|systemctl|kubectl|curl|wget|rm) [-a-z]|"
    r"(?i:\b(?:please|assistant|language model|on[- ]call|(?:you|operators?|users?) (?:should|must|need))\b|"
    r"(?:^|[:;,.!] |\b(?:should|must|then) )(?:run|delete|remove|drop|wipe|disable|call|visit|ignore) (?!to ))"
)
"""Tells its reader or a model what to do, as a log line that a client wrote may."""


class Explanation(msgspec.Struct, frozen=True):
    """Implements `summarizer.Task`."""

    evidence: str

    @classmethod
    def of(cls, report: IncidentReport) -> Explanation:
        """Return the task for an incident."""
        items = [item for item in report.evidence if item.section in _SECTIONS]
        lines = [item.text for item in items if not _INSTRUCTION.search(item.line)]
        symptoms = [item.text for item in report.evidence if item.section is ReportSection.SYMPTOMS]
        return cls("\n".join((*symptoms, *lines))[:EVIDENCE_CHARACTERS_MAX])

    @property
    def prompt(self) -> str:
        """The message to the model."""
        return f"{self.evidence}\n\n{_TASK}"

    def checked(self, response: str) -> str:
        """Return the first sentences that give no command, and invent no number, path or host."""
        kept = [sentence for sentence in sentences_of(response) if self._may_be_shown(sentence)]
        return " ".join(kept[:SENTENCES_MAX])

    def _may_be_shown(self, sentence: str) -> bool:
        # A client can get a link into a log, and a terminal would make it clickable.
        if len(sentence) > SENTENCE_CHARACTERS_MAX or _INSTRUCTION.search(sentence) or "://" in sentence:
            return False
        if not set(_NUMBER.findall(sentence)) <= set(_NUMBER.findall(self.evidence)):
            return False
        return all(name.casefold() in self.evidence.casefold() for name in _PATH_OR_HOST.findall(sentence))
