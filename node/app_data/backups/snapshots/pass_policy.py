"""Decide what follows a pass that found changes. No I/O."""

import enum
from collections.abc import Sequence
from typing import Final

SHORT_PAUSE_S: Final = 0.5
EXPECTED_PAUSE_S_MAX: Final = 15.0
PAUSE_S_MAX: Final = 30.0
PAUSES_MAX: Final = 3
LIVE_PASSES_MAX: Final = 5
QUIET_WAIT_S: Final = 15.0
"""How long to wait for a pass without changes when the writers cannot be paused."""


class Step(enum.Enum):
    """The next step of a snapshot."""

    PASS = enum.auto()
    PAUSE = enum.auto()
    GIVE_UP = enum.auto()


def next_step(passes_s: Sequence[float], pauses_s: Sequence[float], *, can_pause: bool) -> Step:
    """Choose from the durations of the live passes, and of the pauses in which the files did not hold still.

    The first pass copies everything. Each later one predicts the pause, which reads the same files.
    """
    if len(passes_s) < 2:
        return Step.PASS
    is_shrinking = len(passes_s) < LIVE_PASSES_MAX and passes_s[-1] < 0.7 * passes_s[-2]
    if is_shrinking and passes_s[-1] > SHORT_PAUSE_S:
        return Step.PASS
    is_affordable = len(pauses_s) < PAUSES_MAX and sum(pauses_s) + passes_s[-1] <= EXPECTED_PAUSE_S_MAX
    if can_pause and is_affordable:
        return Step.PAUSE
    return Step.PASS if sum(passes_s[1:]) < QUIET_WAIT_S else Step.GIVE_UP
