"""Rank an alert's possible causes by the program's output before it failed. No I/O.

Rules supply the initial causes; keywords in the output reorder them and add more (`log_analysis.py`). A clear keyword
match is final. Otherwise a language model scores the catalog's causes against the most informative line
(`model_choices`) in two directions: how much likelier the line makes each cause than neutral lines do, which cancels
the model's bias towards some labels, and how likely each cause makes the line. Keywords select that line, because they
proved better at it than the model.

`python -m simulations.bench causes` measures the accuracy.
"""

from collections.abc import Sequence
from statistics import mean, pstdev
from typing import Final

import msgspec

from node.alerts.cause_catalog import CATALOGUE, OutputCause
from node.alerts.local_model.messages import Choice
from node.alerts.log_analysis import Line, match_causes
from node.alerts.possible_causes import CAUSES_MAX, GENERIC
from orca.model.alert import AlertRule, AlertView, CauseRanking, PossibleCause, RankedBy

READ_MAX: Final = 3
"""The most causes that the output may add, so that the rules' causes keep a place."""
GUESSES_MAX: Final = 2
"""The most causes that the model may add. It is wrong one time in three, so they rank below specific causes."""
CLEAR_POINTS: Final = 1.5
"""The score from which a keyword match is clear: it outranks the rules' causes, and the model is skipped."""
LINE_CHARACTERS_MAX: Final = 160
"""The prefix of a line that the model reads. Longer input is slow and adds little."""
REPEATED_CHARACTERS_MAX: Final = 80
"""The same limit for the prompt that repeats the line for each cause."""
_READ: Final = frozenset(
    {
        AlertRule.CRASH_LOOP,
        AlertRule.COPY_FAILED,
        AlertRule.ROLLOUT_FAILED,
        AlertRule.UNHEALTHY,
        AlertRule.ERROR_SURGE,
        AlertRule.SLOW_ANSWERS,
        AlertRule.START_FAILED,
    }
)
"""Rules whose cause may appear in the output. A program killed from outside logs nothing about it."""
_ASKED: Final = "Error: {line}\nCause:"
_GIVEN: Final = "The program failed because of this problem:"
_SAID: Final = " {label}. It said:"
_NEUTRAL_LINES: Final = (
    "the program stopped",
    "something went wrong, exiting",
    "it does not work",
    "stopping now because of an error",
)
"""Neutral lines that give the model's baseline. Their scores are cached."""


def rank_by_keywords(alert: AlertView, lines: Sequence[Line]) -> AlertView:
    """Return `alert` with its most informative log lines, and its causes ranked by keywords."""
    quotes = tuple(one.text for one in lines)
    if not lines or alert.rule not in _READ:
        return msgspec.structs.replace(alert, output=quotes, ranking=CauseRanking(by=RankedBy.RULES))
    fits = [one for one in match_causes(lines) if one.points > 0]
    clear = [one for one in fits if one.points >= CLEAR_POINTS]
    read = [_cause(one.cause, f"its output says “{one.sign}”", alert) for one in clear or fits]
    causes = _joined(alert, read, is_clear=bool(clear))
    return msgspec.structs.replace(alert, output=quotes, causes=causes, ranking=CauseRanking(by=RankedBy.WORDS))


def model_skip_reason(alert: AlertView, lines: Sequence[Line]) -> str:
    """Return the reason to skip the model, or an empty string if it may help."""
    if alert.rule not in _READ:
        return "model skipped: the rule already identifies the cause"
    if not lines:
        return "model skipped: there is no output to analyze"
    if match_causes(lines)[0].points >= CLEAR_POINTS:
        return "model skipped: the output identifies the cause"
    return ""


def model_choices(lines: Sequence[Line]) -> tuple[Choice, ...]:
    """Return the prompts that score each catalog cause against the first of `lines`, in both directions."""
    said = lines[0].text[:LINE_CHARACTERS_MAX]
    labels = tuple(f" {one.label}" for one in CATALOGUE)
    before = tuple(_SAID.format(label=one.label) for one in CATALOGUE)
    return (
        *(Choice(context=_ASKED.format(line=line), endings=labels) for line in (said, *_NEUTRAL_LINES)),
        Choice(context=_GIVEN, endings=tuple(f'{one} "{said[:REPEATED_CHARACTERS_MAX]}"' for one in before)),
        Choice(context=_GIVEN, endings=before),
    )


def rank_by_model(alert: AlertView, lines: Sequence[Line], scores: Sequence[Sequence[float]]) -> AlertView:
    """Return the unranked `alert` with the causes that the `scores` for `model_choices` favor, and a note."""
    fits = {one.cause.key: one for one in match_causes(lines)}
    named, *silent, whole, before = scores
    by_line = _z_scores([a - mean(b) for a, *b in zip(named, *silent, strict=True)])
    by_cause = _z_scores([a - b for a, b in zip(whole, before, strict=True)])
    found = [fits[one.key].points + a + b for one, a, b in zip(CATALOGUE, by_line, by_cause, strict=True)]
    # Even a weak keyword match was right more often than the model's guess.
    order = sorted(range(len(CATALOGUE)), key=lambda number: (not fits[CATALOGUE[number].key].sign, -found[number]))
    best = [CATALOGUE[number] for number in order[:GUESSES_MAX]]
    known = [one for one in alert.causes if one.cause not in GENERIC]
    vague = [one for one in alert.causes if one.cause in GENERIC][:1]
    signs = [fits[one.key].sign for one in best]
    reasons = [f"its output says “{sign}”" if sign else "the local model guessed it from the output" for sign in signs]
    guesses = [_cause(one, reason, alert) for one, reason in zip(best, reasons, strict=True)]
    words = " or ".join(f"“{one.cause}”" for one in best)
    note = f"the local model read “{lines[0].text}” and guesses {words}"
    return msgspec.structs.replace(
        alert,
        output=tuple(one.text for one in lines),
        causes=(*known[: CAUSES_MAX - GUESSES_MAX - len(vague)], *guesses, *vague),
        ranking=CauseRanking(by=RankedBy.MODEL, note=note),
    )


def _z_scores(values: Sequence[float]) -> list[float]:
    """Convert `values` to z-scores, so that both directions have equal weight."""
    spread = pstdev(values) or 1.0
    middle = mean(values)
    return [(one - middle) / spread for one in values]


def _cause(cause: OutputCause, because: str, alert: AlertView) -> PossibleCause:
    return PossibleCause(cause=cause.cause, because=because, command=cause.command.format(name=alert.subject))


def _joined(alert: AlertView, read: Sequence[PossibleCause], *, is_clear: bool) -> tuple[PossibleCause, ...]:
    """Merge the causes from the rules with those from the output."""
    known = [one for one in alert.causes if not (read and one.cause in GENERIC)]
    some = read[:READ_MAX]
    return tuple(([*some, *known] if is_clear else [*known, *some])[:CAUSES_MAX])
