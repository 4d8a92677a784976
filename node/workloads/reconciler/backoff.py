"""Restart backoff for replicas that exit."""

from orca._backoff import Backoff
from orca.clock_rng_ids import Rng
from orca.config import ReconcilerConfig


def backoff_s(tries: int, config: ReconcilerConfig, rng: Rng) -> float:
    """Return the seconds to wait after `tries` consecutive exits.

    The first restart is immediate, so that a healthy service recovers quickly. Then the delay starts at
    `backoff_first_s` and doubles up to `backoff_max_s`, with 10% jitter to spread out replicas that exited together.
    """
    if tries <= 1:
        return 0.0
    return Backoff(config.backoff_first_s, config.backoff_max_s, jitter=(0.9, 1.1)).delay_s(tries - 2, rng.random())
