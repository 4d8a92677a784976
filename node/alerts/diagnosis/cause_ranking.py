"""Turn the decisive log lines of a service into possible causes. No I/O."""

from collections.abc import Sequence
from functools import partial
from typing import Final

import msgspec

from node.alerts.diagnosis.cause_catalog import OutputCause
from node.alerts.diagnosis.log_analysis import ERROR_WEIGHT, NEW_WARNING_WEIGHT, SUSPECT_WEIGHT, Line
from orca.model.alerts.views import CauseKind, PossibleCause

CAUSES_MAX: Final = 2


class LogCauses(msgspec.Struct, frozen=True, kw_only=True):
    """What the logs say. `line` is the decisive line; `is_clear` means that a known message identifies the cause."""

    causes: tuple[PossibleCause, ...] = ()
    line: str = ""
    is_clear: bool = False
    is_error: bool = False

    @property
    def kind(self) -> CauseKind | None:
        """The kind of the first cause."""
        return self.causes[0].kind if self.causes else None


def log_causes(name: str, lines: Sequence[Line], *, has_exited: bool = False) -> LogCauses:
    """Return the causes of the best line, then those that other lines identify clearly.

    A line without any sign of trouble counts only if the program `has_exited`, since it may then be the reason.
    """
    if not lines or lines[0].weight < SUSPECT_WEIGHT:
        return LogCauses()
    if not has_exited:
        lines = sorted(lines, key=partial(_is_reason_for, lines[0]), reverse=True)
    best = lines[0]
    is_clear = bool(best.matches) and best.matches[0].is_strong
    if best.weight == SUSPECT_WEIGHT and not (is_clear or has_exited):
        return LogCauses()
    others = [one.matches[0] for one in lines[1:] if one.matches and one.matches[0].is_strong]
    matches = {one.cause.kind: one for one in reversed((*best.matches[:1], *others))}
    order = dict.fromkeys(one.cause.kind for one in (*best.matches[:1], *others))
    causes = tuple(_cause(matches[kind].cause, f"its log says “{matches[kind].sign}”", name) for kind in order)
    if not best.matches and (best.weight >= ERROR_WEIGHT or best.weight == NEW_WARNING_WEIGHT):
        # The causes of lesser lines must not be presented as the meaning of this one.
        unknown = PossibleCause(
            cause="it reports a problem", because="its log shows it", command=f"orca logs {name} --tail 50"
        )
        causes = (unknown, *causes)
    return LogCauses(
        causes=causes[:CAUSES_MAX],
        line=best.text,
        is_clear=is_clear,
        is_error=is_clear or best.weight >= ERROR_WEIGHT,
    )


def _is_reason_for(error: Line, line: Line) -> bool:
    """Return whether `line` names a known cause before each occurrence of an `error` that names none."""
    is_paired = line.is_lead_up and line.repeats > 1 and abs(line.repeats - error.repeats) <= 1
    return is_paired and _names_cause(line) and not _names_cause(error)


def _names_cause(line: Line) -> bool:
    return any(match.is_strong and match.cause.kind is not CauseKind.APPLICATION_ERROR for match in line.matches)


def _cause(cause: OutputCause, because: str, name: str) -> PossibleCause:
    return PossibleCause(cause=cause.cause, because=because, command=cause.command.format(name=name), kind=cause.kind)
