"""Grouping of similar log lines into a digest."""

import time

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orca.commands.log_digest import KINDS_MAX, SHOWN_MAX, severity_of, shape_of, summarize
from orca.model.events import Severity
from orca.model.ids import AllocationId, ServiceId
from orca.model.monitoring.views import LogRecord
from orca.model.units import WallMs


def line(text: str, at_ms: int = 0, slot: int = 0) -> LogRecord:
    return LogRecord(
        service=ServiceId("default/web"),
        allocation=AllocationId(f"copy{slot}"),
        slot=slot,
        at_ms=WallMs(at_ms),
        stream="stdout",
        text=text,
    )


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("GET /users/17 200 3.1ms", "GET /users/4 200 12ms"),
        ("2026-12-18T15:00:01.123Z ready", "2026-12-18 16:10:01,5 ready"),
        ("trace 9f86d081884c7d65 begins", "trace 0a41d0aa884c7dff begins"),
        ("id 123e4567-e89b-12d3-a456-426614174000 gone", "id 00000000-e89b-12d3-a456-426614174fff gone"),
        ("no user 'ada'", "no user 'bob the builder'"),
        ("peer 10.0.0.7:9000 left", "peer 192.168.1.1:1 left"),
        ('{"level":"info","msg":"took 3"}', '{"level":"info","msg":"took 4"}'),
    ],
)
def test_lines_differing_only_in_variable_parts_are_grouped(one: str, other: str) -> None:
    assert shape_of(one) == shape_of(other)


def test_different_messages_are_not_grouped() -> None:
    assert shape_of("connected to db") != shape_of("connected to api")
    assert shape_of('{"error":"x"}') != shape_of('{"ready":"x"}')


@pytest.mark.parametrize(
    ("text", "severity"),
    [
        ("level=info msg=failed to be bad", Severity.INFO),
        ('{"level":"error","msg":"x"}', Severity.ERROR),
        ("2026-12-18 15:00:01 WARN disk", Severity.WARNING),
        ("[ERROR] boom", Severity.ERROR),
        ("ValueError: bad 5", Severity.ERROR),
        ("connection refused", Severity.ERROR),
        ("done, 0 errors", Severity.INFO),
        ("request timed out", Severity.WARNING),
        ("listening on :80", Severity.INFO),
    ],
)
def test_severity_is_read_from_the_level_or_keywords(text: str, severity: Severity) -> None:
    assert severity_of(text) is severity


def test_digest_sorts_by_severity_then_frequency_with_times_and_latest_line() -> None:
    records = [line(f"GET /{at}", at, at % 2) for at in range(10)]
    records += [line("level=error db is gone, try 1", 3), line("level=error db is gone, try 2", 8, 1)]
    digest = summarize(records)
    assert (digest.lines, digest.copies, digest.first_ms, digest.last_ms) == (12, 2, 0, 9)
    worst, usual = digest.kinds
    assert (worst.count, worst.first_ms, worst.last_ms, worst.copies) == (2, 3, 8, ("web.1", "web.2"))
    assert worst.line == "level=error db is gone, try 2"
    assert (usual.count, usual.line) == (10, "GET /9")


def test_traceback_is_one_kind() -> None:
    trace = ["Traceback (most recent call last):", '  File "a.py", line 3, in run', "    run()", "KeyError: 'x'"]
    digest = summarize([line(text) for text in trace * 3])
    assert [(one.count, one.line) for one in digest.kinds] == [(3, trace[0]), (3, trace[3])]


@pytest.mark.medium
def test_hundred_thousand_lines_take_little_time_and_bounded_memory() -> None:
    words = ["alpha", "beta", "gamma", "delta", "eta", "theta", "iota", "kappa", "mu", "nu", "xi", "pi"]

    def lines() -> list[LogRecord]:
        return [
            line(
                f"{words[at % 12]} {words[at // 12 % 12]} {words[at // 144 % 12]} {words[at // 1728 % 12]} took {at}",
                at,
            )
            for at in range(100_000)
        ]

    records = [*lines(), line("fatal: the end")]
    began = time.process_time()
    digest = summarize(records)
    assert time.process_time() - began < 20, "some 1 s on an idle core"
    assert digest.kinds[0].line == "fatal: the end"
    assert len(digest.kinds) == SHOWN_MAX
    assert digest.lines == 100_001 == sum(one.count for one in digest.kinds) + digest.other_lines
    assert digest.other_kinds > KINDS_MAX


@given(st.lists(st.text(max_size=50), max_size=30))
def test_any_lines_are_counted_and_none_is_lost(texts: list[str]) -> None:
    digest = summarize(line(text, at) for at, text in enumerate(texts))
    assert digest.lines == len(texts)
    assert sum(one.count for one in digest.kinds) <= len(texts)


def test_line_of_a_megabyte_costs_no_more_than_its_beginning() -> None:
    assert len(summarize([line('"' * 1_000_000), line("a1" * 500_000)]).kinds[0].line) <= 400
