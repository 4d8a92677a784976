"""Autoscaling settings."""

from typing import Final

import msgspec

IDLE_S: Final = 900
"""Default idle time before a service scales to zero."""


class ScaleSpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Scales between `copies_min` and `copies_max` replicas to keep each near its target load.

    `cpu_percent` is relative to `resources.cpu`, or else one core. `answers_per_s` is the ingress request rate per
    replica. With both targets, the higher replica count wins. If `copies_min` is 0, the service *sleeps* after `idle_s`
    without requests, and the next request wakes it.
    """

    copies_max: int
    copies_min: int = 1
    cpu_percent: int | None = None
    answers_per_s: int | None = None
    idle_s: int = IDLE_S

    @property
    def may_sleep(self) -> bool:
        """Whether the service can scale to zero."""
        return self.copies_min == 0
