"""A search returns what a plain filter over all lines would."""

import itertools
import random
import re

import pytest

from node.workloads.log_archive.line_pattern import LinePattern
from orca.errors import InvalidRequestError
from tests.unit.node.workloads.log_archive.archive import START_MS, Archive, origin


def test_every_combination_of_filters_matches_a_plain_filter(tmp_path):
    archive, rng, written = Archive(tmp_path, kept_s=1), random.Random(1), []
    for number in range(90):
        replica, texts = rng.choice("abc"), [rng.choice(["", f"ok {number}", f"érror {number}"]) for _ in range(3)]
        archive.add(texts, origin(allocation=replica))
        written += [(archive.now_ms, replica, text) for text in texts]
    patterns = (None, "^.rror", "^$", r"\d\s+ok", r"\Aok", "[^x]*7$", "x*")
    for grep, (since, until), count in itertools.product(patterns, [(0, 999), (20, 61)], [1, 7, 50, 999]):
        query = {"grep": grep, "since_ms": START_MS + since, "until_ms": START_MS + until}
        found = [one for one in written if since < one[0] - START_MS <= until and re.search(grep or "", one[2])]
        tails = [one for at, one in enumerate(found) if [later[1] for later in found[at:]].count(one[1]) <= count]
        assert archive.search(**query)[0] == [one[2] for one in found]
        assert archive.search(**query, limit=count)[0] == [one[2] for one in found[-count:]]
        assert archive.search(**query, tail=count)[0] == [one[2] for one in tails]
    assert archive.search(tail=0)[0] == []


@pytest.mark.parametrize("pattern", ["(", "*", r"(a)\1", "(?=a)", r"\pL{900}", ".{1000}"])
def test_invalid_or_huge_pattern_is_rejected(pattern):
    with pytest.raises(InvalidRequestError):
        LinePattern(pattern)


def test_expensive_pattern_is_matched_in_steps():
    steps = list(LinePattern("(a+)+.{300}b$").scan(b"\n".join([b"a" * 99] * 500 + [b"a" * 400 + b"b"])))
    assert len(steps) > 5
    assert [index for step in steps for index in step] == [500]
