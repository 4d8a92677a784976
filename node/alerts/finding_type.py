"""The facts that a rule found: the only input of alert templates. No I/O."""

import msgspec

from orca.model.alerts.views import AlertRule
from orca.model.events import VolumeSize


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """The counts and names of one alert.

    `count` events from `replicas` replicas on `nodes` within `span_s`. `exit_codes` pairs each code with its count.
    `figures` are the metrics of the newest events, and `reason` is the last error.
    """

    rule: AlertRule
    name: str
    runtime: str = ""
    own_rule: str = ""
    count: int
    replicas: int
    nodes: tuple[str, ...]
    span_s: int
    exit_codes: tuple[tuple[int, int], ...] = ()
    largest_volume: VolumeSize | None = None
    reason: str = ""
    figures: frozenset[str] = frozenset()
    failed_runs: int = 0
