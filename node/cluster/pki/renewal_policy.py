"""Decide when a node renews its certificate. No I/O."""

from typing import Final

import msgspec

from orca.model.units import WallMs
from orca.timing.backoff import Backoff

RENEW_AT: Final = 2 / 3
"""Fraction of the lifetime. It leaves a month to ride out a loss of quorum."""
SPREAD: Final = 0.05
"""Jitter as a fraction of the lifetime, so that nodes that joined together renew at different times."""
RETRY: Final = Backoff(first_s=1.0, max_s=3600.0, jitter=(0.5, 1.0))
CLOCK_CHECK_S: Final = 60.0
"""Longest sleep between checks, because the wall clock may jump forward."""


class Lifetime(msgspec.Struct, frozen=True, kw_only=True):
    """A certificate's validity period and issuer."""

    not_before_ms: WallMs
    not_after_ms: WallMs
    authority: str


def renew_at_ms(life: Lifetime, chance: float) -> WallMs:
    """Return the regular renewal time. `chance` (0 to 1) is drawn once per certificate."""
    span_ms = life.not_after_ms - life.not_before_ms
    return WallMs(round(life.not_before_ms + span_ms * (RENEW_AT - SPREAD * chance)))


def due_at_ms(life: Lifetime, chance: float, signing: str, signs_from_ms: float) -> float:
    """Return when to renew: at the regular time, or immediately if the issuer is not the `signing` CA.

    Never before `signs_from_ms`, when all nodes trust that CA.
    """
    is_of_another = bool(signing) and life.authority != signing
    return max(signs_from_ms, 0 if is_of_another else renew_at_ms(life, chance))


def retry_s(failures: int, chance: float) -> float:
    """Return the backoff after `failures` consecutive failures (from 1), jittered by `chance`."""
    return RETRY.delay_s(failures - 1, chance)
