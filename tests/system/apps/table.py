"""Publish the stage's results: in the file from which Orca takes its advice, and as a page of the manual."""

import json
import string
import textwrap
from pathlib import Path

from tests.support.paths import ROOT
from tests.system.apps.app import load_apps
from tests.system.apps.results import read_result

TABLE = ROOT / "orca" / "model" / "apps" / "tested_apps.json"
PAGE = ROOT / "orca" / "docs" / "apps.md"
TEMPLATE = Path(__file__).with_name("page.template")
PUBLISHED_KEYS = (
    "title", "images", "loses", "setting", "version", "earlier_version", "storage", "client", "write", "note",
)  # fmt: skip
KINDS_OF_LOSS = {"memory": "It acknowledges writes from memory", "files": "It writes outside its volumes"}
REQUIRED_STEPS = frozenset({"Compose", "deploy", "power cut", "switchover", "status", "restore", "preview"})
NOT_MEASURED = "Not measured"
LINE_WIDTH = 125


def declared(app):
    """Return the part of an app's row that comes from its `app.toml`."""
    return {key: getattr(app, key) for key in PUBLISHED_KEYS}


def read_table():
    return json.loads(TABLE.read_text())


def publish():
    """Write the table and the page. An app that the last run has left out keeps its earlier result."""
    earlier = {row["title"]: row.get("result") for row in read_table()}
    rows = []
    for app in sorted(load_apps().values(), key=lambda app: app.title.lower()):
        result = read_result(app) or earlier.get(app.title)
        assert result, f"{app.title} has no result yet; run `python -m tests --only apps --save-apps`"
        rows.append(declared(app) | {"result": result})

    TABLE.write_text(json.dumps(rows, indent=2) + "\n")
    PAGE.write_text(render_page(rows))


def render_page(rows):
    dates = sorted({row["result"]["date"] for row in rows})
    machines = sorted({row["result"]["machine"] for row in rows})
    return string.Template(TEMPLATE.read_text()).substitute(
        count=len(rows),
        losses=_table(_loss_cells(row) for row in rows),
        settings=_table(_setting_cells(row) for row in rows if row["setting"]),
        updates=_table(_update_cells(row) for row in rows if row["earlier_version"]),
        speeds=_table(_speed_cells(row) for row in rows),
        notes=textwrap.fill(" ".join(row["note"] for row in rows if row["note"]), LINE_WIDTH),
        dates=" and ".join(dates),
        machines=" and ".join(machines),
    )


def _table(rows):
    return "\n".join(f"| {' | '.join(cells)} |" for cells in rows)


def _lost(row, step):
    counts = row["result"]["losses"].get(step)
    if not counts:
        return NOT_MEASURED
    text = f"{counts['lost']:,} of {counts['acknowledged']:,}"
    return f"**{text}**" if counts["lost"] else text


def _loss_cells(row):
    failed = row["result"]["failed"]
    if failed:
        verdict = f"**Failed: {', '.join(failed)}**"
    elif not REQUIRED_STEPS.issubset(row["result"]["passed"]):
        verdict = "Not all were run"
    elif row["setting"]:
        verdict = "[Needs a setting](#settings)"
    else:
        verdict = "Passed"
    losses = [_lost(row, step) for step in ("power cut", "switchover")]
    return [row["title"], row["version"], row["storage"], *losses, verdict]


def _setting_cells(row):
    instruction = row["setting"][0].upper() + row["setting"][1:]
    return [row["title"], KINDS_OF_LOSS[row["loses"]], instruction, _lost(row, "power cut with the setting")]


def _update_cells(row):
    if "update" in row["result"]["failed"]:
        outcome = "**Failed**"
    elif "update" in row["result"]["passed"]:
        outcome = "Applied"
    else:
        outcome = NOT_MEASURED
    return [row["title"], row["earlier_version"], row["version"], outcome, _lost(row, "update")]


def _speed_cells(row):
    speeds = [_speed(row, access) for access in ("single_writes", "bulk_writes", "reads")]
    return [row["title"], row["client"], row["write"], *speeds]


def _speed(row, access):
    per_s = row["result"]["per_s"]
    if not {"orca", "compose"} <= per_s.keys():
        return NOT_MEASURED
    return f"{_rounded(per_s['orca'][access])} / {_rounded(per_s['compose'][access])}"


def _rounded(rate):
    """Keep two digits, because a short measurement supports no more."""
    return f"{float(f'{rate:.2g}'):,g}"
