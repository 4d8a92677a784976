"""The latest resource usage of a node's replicas. No I/O."""

from collections.abc import Collection

from node.monitoring.timeseries.series_names import replica_subject
from orca.model.ids import AllocationId
from orca.model.monitoring.views import StatsView


class ReplicaUsage:
    """Keeps the measurements in the form that each second's sample needs, because most are repeated from the last.

    `series` has the values to store by series name, and `watched` the values for thresholds by metric and subject.
    """

    def __init__(self) -> None:
        self.series: dict[str, float] = {}
        self.watched: dict[str, dict[str, float]] = {"cpu_milli": {}, "memory_bytes": {}, "memory_share": {}}
        self._subjects: dict[AllocationId, str] = {}

    def update(self, usage: StatsView) -> None:
        """Replace the values of a replica. After a failed measurement it has none."""
        self._forget(usage.allocation)
        if usage.problem:
            return

        subject = replica_subject(usage.service, usage.slot, usage.allocation)
        self._subjects[usage.allocation] = subject
        for metric, value in (("cpu_milli", usage.cpu_milli), ("memory_bytes", usage.memory_bytes)):
            self.series[f"{metric} {subject}"] = value
            self.watched[metric][subject] = value
        if usage.memory_bytes_max:
            self.watched["memory_share"][subject] = usage.memory_bytes / usage.memory_bytes_max

    def keep_only(self, allocations: Collection[AllocationId]) -> None:
        """Forget all other replicas."""
        for allocation in list(self._subjects):
            if allocation not in allocations:
                self._forget(allocation)

    def _forget(self, allocation: AllocationId) -> None:
        subject = self._subjects.pop(allocation, None)
        if subject is None:
            return
        for metric, values in self.watched.items():
            values.pop(subject, None)
            self.series.pop(f"{metric} {subject}", None)
