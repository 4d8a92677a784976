"""Possible causes in order: what words decide, what a model may add, and what it may not."""

from node.alerts.cause_catalog import CATALOGUE
from node.alerts.cause_ranking import model_choices, model_skip_reason, rank_by_keywords, rank_by_model
from node.alerts.log_analysis import Line, informative_lines
from node.alerts.possible_causes import GENERIC
from orca.model.alert import AlertView, RankedBy
from simulations.bench.incidents import Incident, alert_of

OWN_WORDS = ("ready", "nobody home at the depot, retried for an hour", "bye")


def alert(rule: str = "crash-loop", code: int = 1) -> AlertView:
    return alert_of(Incident(name="x", rule=rule, cause="", exit_code=code))


def test_a_line_of_frames_or_chatter_says_less_than_the_error_below_it() -> None:
    lines = informative_lines(
        ["INFO timeout is 5 s", "Traceback (most recent call last):", '  File "/x.py", line 3', "KeyError: 'A'"]
    )
    assert lines[0].text == "KeyError: 'A'"


def test_what_is_said_a_thousand_times_is_quoted_once() -> None:
    lines = informative_lines([f"{number} cannot reach 10.0.0.{number}" for number in range(150)])
    assert [one.text for one in lines] == ["149 cannot reach 10.0.0.149"]


def test_no_model_is_asked_where_the_rule_or_the_output_knows() -> None:
    plain = informative_lines(["bind: address already in use"])
    assert "the rule already" in model_skip_reason(alert("out-of-memory", 137), plain)
    assert "the output identifies" in model_skip_reason(alert(), plain)
    assert "no output" in model_skip_reason(alert(), ())
    assert model_skip_reason(alert(), informative_lines(OWN_WORDS)) == ""


def test_a_model_chooses_among_written_causes_by_the_most_telling_line() -> None:
    lines = informative_lines(OWN_WORDS)
    asked = model_choices(lines)
    said = [OWN_WORDS[1] in one.context + one.endings[0] for one in asked]
    assert sum(said) == 2, "the rest is what to compare with, the same for every alert"
    away = next(number for number, one in enumerate(CATALOGUE) if one.key == "dependency-away")
    scores = [[float(number == away) if is_said else 0.0 for number in range(len(CATALOGUE))] for is_said in said]
    ranked = rank_by_model(alert(), lines, scores)
    assert ranked.causes[0].cause == "a dependency is unreachable"
    assert {one.cause for one in ranked.causes} <= {one.cause for one in CATALOGUE} | {*GENERIC}
    assert ranked.output[0] == OWN_WORDS[1]
    assert ranked.ranking is not None
    assert ranked.ranking.by is RankedBy.MODEL
    assert "guess" in ranked.ranking.note


def test_what_the_rules_know_stays_before_guesses() -> None:
    lines: tuple[Line, ...] = informative_lines(OWN_WORDS)
    known = alert(code=127)
    ranked = rank_by_model(known, lines, [[0.0] * len(CATALOGUE) for _ in model_choices(lines)])
    assert ranked.causes[0] == known.causes[0] == rank_by_keywords(known, lines).causes[0]
