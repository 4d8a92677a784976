"""Start one replica of a sleeping service when a request arrives for it."""

import math
from typing import Final

import structlog
import trio

from consensus.state.commands import Autoscale
from node.services.autoscaling.driver import RaftReplica
from orca.errors import OrcaError
from orca.model.ids import ServiceId
from orca.timing.clock_rng_ids import Clock

TRY_AGAIN_S: Final = 0.5
TRIES: Final = 60
"""Retry for as long as a request waits, since the cluster may have no leader for a while."""
_log = structlog.get_logger("orca.scaling")


class ServiceWaker:
    """Proposes waking services, through the current leader."""

    def __init__(self, replica: RaftReplica, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._under_way: set[ServiceId] = set()
        self._asked, self._to_wake = trio.open_memory_channel[ServiceId](math.inf)

    def wanted(self, service: ServiceId) -> None:
        """Report a request for `service`, which has no replica. Does not block."""
        if service not in self._under_way and self._sleeps(service):
            self._under_way.add(service)
            self._asked.send_nowait(service)

    async def run(self) -> None:
        """Wake services until cancelled."""
        async with trio.open_nursery() as nursery:
            async for service in self._to_wake:
                nursery.start_soon(self._wake, service)

    async def _wake(self, service: ServiceId) -> None:
        try:
            for _ in range(TRIES):
                if not self._sleeps(service) or await self._try_wake(service):
                    return
                await trio.sleep(TRY_AGAIN_S)
        finally:
            self._under_way.discard(service)

    async def _try_wake(self, service: ServiceId) -> bool:
        """Propose one replica; return False if it should be retried."""
        command = Autoscale(
            at_ms=self._clock.wall(), service=service, before=0, replicas=1, wanted=1, reason="a request arrived"
        )
        try:
            outcome = await self._replica.propose(command)
        except OrcaError as error:
            _log.warning("failed to wake service, retrying", service=service, reason=error.message)
            return False
        if outcome.error and self._sleeps(service):
            _log.warning("failed to wake service", service=service, reason=outcome.message)
        return True

    def _sleeps(self, service: ServiceId) -> bool:
        record = self._replica.state.services.get(service)
        return record is not None and record.sleeps
