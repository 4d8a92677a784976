"""What the stage has measured for one app, as it is kept in `build/` until `--save-apps` publishes it."""

import dataclasses
import json
import os
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from tests.support.paths import ROOT

DIRECTORY = ROOT / "build" / "app-results"


def describe_machine():
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{os.cpu_count()} cores of {model[1] if model else os.uname().machine}"


@dataclass
class Result:
    date: str = field(default_factory=lambda: datetime.now(UTC).date().isoformat())
    machine: str = field(default_factory=describe_machine)
    passed: list[str] = field(default_factory=list)
    """The names of steps."""
    failed: list[str] = field(default_factory=list)
    losses: dict[str, dict[str, int]] = field(default_factory=dict)
    """By step, how many writes were `acknowledged` so far, and how many of them it `lost`."""
    per_s: dict[str, dict[str, float]] = field(default_factory=dict)
    """Under "compose" and "orca", the records a second for each kind of access."""

    def save(self, app):
        DIRECTORY.mkdir(parents=True, exist_ok=True)
        (DIRECTORY / f"{app.name}.json").write_text(json.dumps(dataclasses.asdict(self)))


def read_result(app):
    """Return the app's result from the last run as a dictionary, or None if that run has left the app out."""
    file = DIRECTORY / f"{app.name}.json"
    return json.loads(file.read_text()) if file.exists() else None
