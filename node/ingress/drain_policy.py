"""Decide what happens to requests that outlast a replica's drain. No I/O."""

from typing import Final

from orca.model.spec.service import ServiceSpec

DEFAULT_DRAIN_S: Final = 10.0


def aborts_after_drain(spec: ServiceSpec) -> bool:
    """Return whether they are cut off. Otherwise they go on after the stop signal, until the replica exits.

    A longer drain would not do: it delays the signal, so one idle WebSocket would hold up an update for all of it.
    """
    return spec.drain_timeout_s != DEFAULT_DRAIN_S or spec.stop_timeout_s <= DEFAULT_DRAIN_S
