"""Findings about a drill. No I/O."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from consensus.state.handlers.drill import way_out
from orca.model.backups.drill import DRILL_SUMMARY
from orca.model.events import Severity
from orca.model.ids import display_name
from orca.model.monitoring.doctor import Finding


def drill_findings(state: ClusterState) -> Iterator[Finding]:
    """Yield that the cluster is a drill, and the services that it cannot isolate."""
    if not state.settings.is_drill:
        return
    yield Finding(severity=Severity.WARNING, subject="this cluster", message=DRILL_SUMMARY)
    for service, record in sorted(state.services.items()):
        if reason := way_out(record.spec):
            status = "is stopped" if record.is_stopped else "was started"
            yield Finding(
                severity=Severity.WARNING if record.is_stopped else Severity.ERROR,
                subject=display_name(service),
                message=f"{status}, and the drill cannot isolate it: {reason}",
                mend="" if record.is_stopped else f"orca stop {display_name(service)}",
            )
