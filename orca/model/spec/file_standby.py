"""A service's request for a standby copy of its volumes."""

import msgspec


class StandbySpec(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Keeps a copy of the service's volumes on node `to`, or on any other node, and refreshes it `every_s`.

    A refresh that would pause the service for longer than `max_pause_s` is abandoned.
    """

    to: str | None = None
    every_s: float = 300.0
    max_pause_s: float = 30.0
