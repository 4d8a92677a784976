"""Run a member's health checks only while its server has its role: a long copy must not fail them."""

from collections.abc import Callable
from dataclasses import dataclass

from node.app_data.postgres.member import Decision
from node.workloads.reconciler.events_and_effects import HealthVerdict


@dataclass
class MemberReadiness:
    """`report` gives the reconciler a verdict and its reason."""

    start_probes: Callable[[], None]
    stop_probes: Callable[[], None]
    report: Callable[[HealthVerdict, str], None]
    _last: tuple[str, bool] | None = None

    def update(self, decision: Decision) -> None:
        """Follow the member's latest decision."""
        waiting, has_problem = now = decision.waiting, bool(decision.waiting and decision.report.problem)
        if now == self._last or decision.is_blind:
            return
        self._last = now
        if waiting:
            self.stop_probes()
            self.report(HealthVerdict.UNREADY if has_problem else HealthVerdict.PREPARING, waiting)
        else:
            self.start_probes()
