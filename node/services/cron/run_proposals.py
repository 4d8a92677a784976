"""Propose the start and removal of runs, idempotently."""

from consensus.driver import ReplicaDriver
from consensus.state.commands import PutServices, RemoveService, SpecEntry
from node.core.proposer import CRON_ACTOR
from node.core.request_to_command import raise_if_rejected, template_hash
from node.services.cron.schedule_policy import Decision, request_of
from orca.clock_rng_ids import Clock
from orca.model.ids import RequestId, ServiceId


class RunProposer:
    """Starts and removes runs."""

    def __init__(self, clock: Clock, replica: ReplicaDriver) -> None:
        self._clock = clock
        self._replica = replica

    async def remove(self, run: ServiceId) -> None:
        """Remove a run if it still exists."""
        record = self._replica.state.services.get(run)
        if record is not None:
            # Include the creation time, because the same name may be reused much later.
            identity = RequestId(f"cron/remove/{run}/{record.created_at_ms}")
            command = RemoveService(request_id=identity, at_ms=self._clock.wall(), actor=CRON_ACTOR, service=run)
            raise_if_rejected(await self._replica.propose(command))

    async def apply(self, decision: Decision) -> None:
        """Remove old runs and start the one that is due. Raises OrcaError; the next evaluation retries."""
        for run in decision.removes:
            await self.remove(run)
        if decision.start is None:
            return
        lock = self._replica.state.locks.get(decision.start.project)
        put = PutServices(
            request_id=request_of(decision.service, decision.cause),
            at_ms=self._clock.wall(),
            actor=CRON_ACTOR,
            entries=(SpecEntry(spec=decision.start, template=template_hash(decision.start)),),
            note=f"run of {decision.service}",
            lock="" if lock is None else lock.id,
        )
        raise_if_rejected(await self._replica.propose(put))
