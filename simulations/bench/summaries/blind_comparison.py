"""Read recorded incidents, write the sheet for a judge, and count the verdicts."""

import random
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal, TypeVar

import msgspec

from orca.errors import UNREADABLE, InvalidRequestError
from orca.model.alert import AlertCausesReply, SummaryAuthor
from simulations.bench.report import print_progress
from simulations.bench.summaries.runner import Case, Written

_T = TypeVar("_T")
_INSTRUCTIONS: Final = """\
# Which summary serves the person on call better?

The reader sees only the summary. Prefer one only if it helps to understand or end the incident. Length is no merit,
and repetition or a misleading detail counts against it. Also list each summary that states something which the truth
or the observations contradict, or which neither supports.

Answer with a JSON object that has every number, such as
{"1": {"better": "A", "false": []}, "2": {"better": "same", "false": ["A", "B"]}}
"""


class _Recording(msgspec.Struct, frozen=True):
    incident: str
    truth: str
    causes: tuple[AlertCausesReply, ...]


class Key(msgspec.Struct, frozen=True):
    """The incident and the side of the summary under test for each number, and the incidents that kept the template."""

    pairs: dict[int, tuple[str, Literal["A", "B"]]]
    unchanged: tuple[str, ...]


class Verdict(msgspec.Struct, frozen=True):
    """A judge's decision on one pair."""

    better: Literal["A", "B", "same"]
    false: tuple[Literal["A", "B"], ...]


def read_json(file: Path, kind: type[_T]) -> _T:
    """Raises InvalidRequestError or OSError."""
    try:
        return msgspec.json.decode(file.read_text(encoding="utf-8-sig"), type=kind)
    except UNREADABLE as error:
        raise InvalidRequestError(f"cannot read {file}: {error}") from error


def read_cases(directory: Path) -> list[Case]:
    """Return the first alert of each recording. Raises InvalidRequestError or OSError."""
    cases = []
    for file in sorted(directory.glob("*.json")):
        recording = read_json(file, _Recording)
        if not recording.causes:
            print_progress(f"{recording.incident}: not counted, because it raised no alert")
            continue
        alert = recording.causes[0].alert
        if alert.summary is None or alert.summary.by is not SummaryAuthor.TEMPLATE:
            raise InvalidRequestError(f"{file} has no template summary; record it without a model")
        cases.append(Case(name=recording.incident, truth=recording.truth, alert=alert))
    if not cases:
        raise InvalidRequestError(f"{directory} has no recorded alerts; give the incident benchmark's --record DIR")
    return cases


def sheet_and_key(cases: Sequence[Case], written: Sequence[Written], rng: random.Random) -> tuple[str, Key]:
    """Shuffle the pairs that differ, and the sides of each."""
    pairs = list(zip(cases, written, strict=True))
    rng.shuffle(pairs)
    sheet, key = [_INSTRUCTIONS], Key({}, tuple(case.name for case, one in pairs if one.text == case.template))
    for number, (case, one) in enumerate((pair for pair in pairs if pair[0].name not in key.unchanged), 1):
        first, second = rng.sample((one.text, case.template), 2)
        key.pairs[number] = (case.name, "A" if first == one.text else "B")
        observed = "".join(f"- {line}\n" for line in _observations(case))
        sheet.append(f"## {number}\n\nTruth: {case.truth}\n\nObserved:\n{observed}\nA: {first}\n\nB: {second}\n")
    return "\n".join(sheet), key


def _observations(case: Case) -> list[str]:
    alert = case.alert
    return [
        *(f"{datetime.fromtimestamp(one.at_ms / 1000, UTC):%H:%M:%S} UTC: {one.text}" for one in alert.timeline),
        *(one.text for one in alert.evidence),
        *(f"log of {alert.subject}: {one}" for one in alert.output),
    ]


def score(key: Key, verdicts: Mapping[int, Verdict]) -> dict[str, list[str]]:
    """Return the incidents with each outcome. Raises InvalidRequestError unless each pair has a verdict."""
    if odd := sorted(key.pairs.keys() ^ verdicts.keys()):
        raise InvalidRequestError(f"the verdicts must have the numbers of the sheet; missing or unknown: {odd}")
    judged = [(name, side, verdicts[number]) for number, (name, side) in key.pairs.items()]
    return {
        "better": [name for name, side, one in judged if one.better == side],
        "same": [name for name, _, one in judged if one.better == "same"],
        "worse": [name for name, side, one in judged if one.better not in {side, "same"}],
        "template kept": list(key.unchanged),
        "false": [name for name, side, one in judged if side in one.false],
        "false, though the template is not": [name for name, side, one in judged if set(one.false) == {side}],
    }
