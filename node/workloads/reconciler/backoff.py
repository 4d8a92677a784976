"""Restart backoff for replicas that exit."""

from orca.clock_rng_ids import Rng
from orca.config import ReconcilerConfig

_JITTER = 0.1
_DOUBLINGS_MAX = 30


def backoff_s(tries: int, config: ReconcilerConfig, rng: Rng) -> float:
    """Return the seconds to wait after `tries` consecutive exits.

    The first restart is immediate, so that a healthy service recovers quickly. Then the delay starts at
    `backoff_first_s` and doubles up to `backoff_max_s`, with 10% jitter to spread out replicas that exited together.
    """
    if tries <= 1:
        return 0.0
    plain = config.backoff_first_s * float(2 ** min(tries - 2, _DOUBLINGS_MAX))
    return min(plain, config.backoff_max_s) * rng.uniform(1 - _JITTER, 1 + _JITTER)
