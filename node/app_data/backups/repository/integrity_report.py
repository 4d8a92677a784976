"""What the integrity checks of a verification have and have not shown. Never blocks."""

from dataclasses import dataclass, field
from typing import Final

from node.app_data.backups.omissions import listed
from orca.errors import NotAvailableError

CHECK_S: Final = 1200.0
DAMAGED: Final = 3
"""The exit code of a check that found damage. Any other but 0 means that it could not tell."""
_TEXT_MAX: Final = 300


@dataclass
class IntegrityReport:
    """The names of databases, by the check that they `passed` or the reason for which they were `skipped`."""

    passed: dict[str, list[str]] = field(default_factory=dict)
    skipped: dict[str, list[str]] = field(default_factory=dict)

    def add(self, name: str, check: str, code: int, output: str) -> None:
        """Record the outcome of a check, which prints what it left out if it passes. Raises NotAvailableError."""
        text = " ".join(output.split())
        if code == DAMAGED:
            raise NotAvailableError(f"{name} failed {check}: {text[:_TEXT_MAX]}")
        if code:
            self.skip(name, text[-_TEXT_MAX:] or f"{check} exited with code {code}")
            return
        self.passed.setdefault(check, []).append(name)
        if text:
            self.skip(f"part of {name}", text[:_TEXT_MAX])

    def skip(self, name: str, reason: str) -> None:
        """Record that a database was not checked."""
        self.skipped.setdefault(reason, []).append(name)

    def notes(self) -> list[str]:
        """Return one phrase for each check and reason."""
        return [
            *(f"{listed(names)} passed {check}" for check, names in self.passed.items()),
            *(f"not checked: {listed(names)}, because {reason}" for reason, names in self.skipped.items()),
        ]
