"""Propose the start, stop and removal of runs, idempotently, and report those that take too long."""

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ServiceRecord
from consensus.state.commands import PutServices, RemoveService, SpecEntry, StopService
from node.core.state.proposer import raise_if_rejected
from node.services.cron.schedule_policy import Decision, request_of
from node.store.event_log import EventLog
from orca.model.events import EventKind, Severity
from orca.model.ids import RequestId, ServiceId, display_name
from orca.model.spec.job_derivation import CRON_ACTOR, RUN_OVERDUE, RUN_TIMED_OUT
from orca.model.spec.service import template_hash
from orca.model.units import format_duration
from orca.timing.clock_rng_ids import Clock


class RunProposer:
    """Starts, stops and removes runs."""

    def __init__(self, clock: Clock, replica: ReplicaDriver, events: EventLog) -> None:
        self._events = events
        self._reported: dict[ServiceId, str] = {}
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

    async def time_out(self, run: ServiceRecord) -> None:
        """Stop a run that has exceeded its time limit."""
        identity = RequestId(f"cron/stop/{run.id}/{run.updated_at_ms}")
        command = StopService(request_id=identity, at_ms=self._clock.wall(), actor=CRON_ACTOR, service=run.id)
        raise_if_rejected(await self._replica.propose(command))
        self._report(run.id, RUN_TIMED_OUT, Severity.ERROR, "timed out and was stopped: it exceeded schedule.timeout")

    def _report_blocked(self, decision: Decision) -> None:
        """Report a blocking run once for each cause that it holds up."""
        services = self._replica.state.services
        run = None if decision.blocked_by is None else services.get(decision.blocked_by)
        if run is not None and self._reported.get(run.id) != decision.cause:
            self._reported = {one: cause for one, cause in self._reported.items() if one in services}
            self._reported[run.id] = decision.cause
            age = format_duration(max(0, self._clock.wall() - run.rollout.started_at_ms) // 1000)
            text = (
                f"is still running after {age}, so the next run of {display_name(decision.service)} cannot start; "
                f"end it with `orca rm {display_name(run.id)}`, or set schedule.timeout"
            )
            self._report(run.id, RUN_OVERDUE, Severity.WARNING, text)

    def _report(self, run: ServiceId, figure: str, severity: Severity, text: str) -> None:
        message, now_ms = f"{display_name(run)} {text}", self._clock.wall()
        self._events.append(
            EventKind.FIGURE_EXCEEDED, message, at_ms=now_ms, severity=severity, service=run, figure=figure
        )

    async def apply(self, decision: Decision) -> None:
        """Remove old runs and start the one that is due. Raises OrcaError; the next evaluation retries."""
        self._report_blocked(decision)
        for run in decision.removes:
            await self.remove(run)
        if decision.start is None or self._replica.state.settings.is_drill:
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
