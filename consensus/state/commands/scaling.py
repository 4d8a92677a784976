"""The autoscaler's command."""

from consensus.state.commands.base import SystemCommand
from orca.model.ids import ServiceId


class Autoscale(SystemCommand, frozen=True, kw_only=True, tag="adjust_copies"):
    """Scale a service from `before` to `replicas`, for `reason`.

    `wanted` is the unconstrained count and `limit` what prevents it, if anything. `was_limited` means that it was
    limited before.
    """

    service: ServiceId
    before: int
    replicas: int
    wanted: int
    reason: str
    limit: str = ""
    was_limited: bool = False
