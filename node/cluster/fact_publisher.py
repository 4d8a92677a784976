"""Keep the facts that this node publishes about itself: runtimes, GPUs, API address, and whether it accepts work."""

from collections.abc import Callable, Iterable
from typing import Any

import msgspec
import structlog

from node.cluster.membership.peer_facts import DIAL_FIX
from node.core.monitoring.event_identity import STORE_REJECTS_WRITES, EventDraft
from node.core.state.observed_state_watch import WatchedObservedTable
from node.store.event_recorder import EventRecorder
from orca.model.events import EventKind, Severity
from orca.model.nodes.facts import WITNESS_REFUSAL, NodeFacts, RuntimeState
from orca.model.spec.gpu import GpuFacts
from orca.model.spec.service import RuntimeKind

_log = structlog.get_logger("orca.node")


class LocalNode:
    """`publish` gossips the facts; `changed` is called when they changed in the observed state."""

    def __init__(
        self,
        facts: NodeFacts,
        observed: WatchedObservedTable,
        record: EventRecorder,
        publish: Callable[[NodeFacts], None],
        changed: Callable[[], None],
    ) -> None:
        self.facts = facts
        self._observed = observed
        self._record = record
        self._publish = publish
        self._changed = changed
        self._runtimes = {one.kind: one for one in facts.runtimes}
        self._removal = ""
        self._expected: frozenset[RuntimeKind] = frozenset()
        observed.put_node(facts)

    def update(self, **changes: Any) -> None:
        """Publish the facts with `changes`."""
        self.facts = msgspec.structs.replace(self.facts, **changes)
        self._publish(self.facts)
        if self._observed.put_node(self.facts):
            self._changed()

    def removed(self, reason: str) -> None:
        """Stop accepting work because the cluster removed this node."""
        self._removal = reason
        self._update_acceptance()
        self._record(EventKind.NODE_REMOVED, reason, Severity.ERROR)

    def store_failed(self, reason: str) -> None:
        """Stop accepting work until the store has recovered."""
        if not self.facts.store_problem:  # report once: a leader sends entries several times a second
            _log.error("failed to write to the store", reason=reason)
            self._update_acceptance(store_problem=reason)
            self.report_store()

    def store_succeeded(self) -> None:
        """Accept work again after `store_failed`."""
        if self.facts.store_problem:
            self._update_acceptance(store_problem="")
            self.report_store()

    def set_dial_problem(self, problem: str) -> None:
        """Accept no work while peers cannot connect to this node; "" means that they can."""
        if problem == self.facts.dial_problem:
            return
        if problem:
            _log.warning("this node takes no vote and no new replicas", reason=problem, fix=DIAL_FIX)
        self._update_acceptance(dial_problem=problem)

    def set_witness(self, *, is_witness: bool, problem: str) -> None:
        """Publish whether this node only votes, and what keeps the cluster from counting on that."""
        if (is_witness, problem) != (self.facts.is_witness, self.facts.witness_problem):
            self._update_acceptance(is_witness=is_witness, witness_problem=problem)

    def _update_acceptance(self, **problems: Any) -> None:
        facts = msgspec.structs.replace(self.facts, **problems)
        refusals = (
            self._removal,
            facts.store_problem and f"its store rejects writes: {facts.store_problem}",
            facts.dial_problem and f"{facts.dial_problem}; {DIAL_FIX}",
            WITNESS_REFUSAL if facts.is_witness else "",
        )
        refusal = next(filter(None, refusals), "")
        self.update(accepts_work=not refusal, refusal=refusal, **problems)

    def report_store(self) -> None:
        """Record the event that raises or resolves the `store-full` alert."""
        if self.facts.store_problem:
            kind, severity, message = EventKind.STORE_FULL, Severity.ERROR, self.facts.store_problem
        else:
            kind, severity = EventKind.FIGURE_SETTLED, Severity.INFO
            message = f"the store on {self.facts.name} accepts writes again"
        self._record.add(EventDraft(kind=kind, message=message, severity=severity, figure=STORE_REJECTS_WRITES))

    def set_gpus(self, gpus: tuple[GpuFacts, ...]) -> None:
        """Publish the host's GPUs."""
        if gpus != self.facts.gpus:
            self.update(gpus=gpus)

    def expect_runtimes(self, kinds: Iterable[RuntimeKind]) -> None:
        """Publish no runtime until all of `kinds` have reported: a scheduler takes a partial list as complete."""
        self._expected = frozenset(kinds)

    def set_runtime(self, new: RuntimeState) -> None:
        """Publish the state of a runtime, and record an event if its availability changed."""
        old = self._runtimes.pop(new.kind, None)
        self._runtimes[new.kind] = new
        if self._expected <= self._runtimes.keys():
            self.update(runtimes=tuple(self._runtimes.values()))
        if old is not None and old.is_available == new.is_available:
            return
        name = new.kind.value
        if new.is_available:
            self._record(EventKind.RUNTIME_UP, f"{name} {new.version} is available", subject=name)
        else:
            self._record(
                EventKind.RUNTIME_DOWN, f"{name} is not available: {new.reason}", Severity.WARNING, subject=name
            )
