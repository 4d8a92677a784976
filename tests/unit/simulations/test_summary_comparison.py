"""The blind comparison credits each verdict to the right side."""

import random

import pytest

from orca.errors import InvalidRequestError
from simulations.bench.summaries.blind_comparison import Verdict, score, sheet_and_key
from simulations.bench.summaries.runner import Written
from simulations.bench.summaries.unfamiliar_logs import log_cases


def test_verdicts_on_the_shuffled_sheet_are_scored_by_the_key():
    cases = log_cases("development")[:9]
    texts = [*["good"] * 5, *["bad"] * 3, cases[-1].template]
    sheet, key = sheet_and_key(cases, [Written(name="", text=one) for one in texts], random.Random(1))
    verdicts = {
        number: Verdict(
            "A" if "A: good" in part or "B: bad" in part else "B", tuple(one for one in "AB" if f"{one}: bad" in part)
        )
        for number, part in enumerate(sheet.split("\n## ")[1:], 1)
    }
    outcomes = score(key, verdicts)
    assert {side for _, side in key.pairs.values()} == {"A", "B"}
    assert [len(outcomes[one]) for one in ("better", "worse", "false", "template kept")] == [5, 3, 3, 1]
    with pytest.raises(InvalidRequestError):
        score(key, {1: verdicts[1]})
