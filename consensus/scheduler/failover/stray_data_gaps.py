"""Find the services whose nodes report data outside their volumes. No I/O."""

from collections.abc import Iterable, Iterator

from consensus.scheduler.job_results import Statuses
from consensus.state.cluster import ClusterState
from orca.model.allocation import DesiredStatus
from orca.model.protection import GapKind, ProtectionGap
from orca.model.spec import ServiceSpec


def stray_data_gaps(state: ClusterState, statuses: Statuses, specs: Iterable[ServiceSpec]) -> Iterator[ProtectionGap]:
    """Yield a gap for each service whose replicas have data outside their volumes."""
    for spec in specs:
        directories: set[str] = set()
        for allocation in state.allocations_of(spec.id):
            status = statuses.get(allocation.id)
            if status is not None and allocation.desired is DesiredStatus.RUNNING:
                directories.update(status.stray_directories)
        if not directories:
            continue

        # The deploy that adds a volume replaces the container, so the files must be saved before it.
        yield ProtectionGap(
            kind=GapKind.STRAY_DATA,
            problem=f"{spec.name} has files outside its volumes, in {', '.join(sorted(directories))}, which are lost "
            "when its container moves or is replaced",
            fix="save them with `orca cp`, and then have the app keep them in a volume. If it can do without them, "
            "list the directory in `failover.disposable`",
        )
